# Prints: rank 1 of 2 reads from-0
cc -o ~/exchange -x c - -lpmi2 <<'END'
#include <slurm/pmi2.h>
#include <stdio.h>

int main(void) {
    int spawned, size, rank, application, length;
    char value[64] = "";
    if (PMI2_Init(&spawned, &size, &rank, &application)) return 1;
    if (rank == 0) PMI2_KVS_Put("key", "from-0");
    if (PMI2_KVS_Fence() || PMI2_KVS_Get(NULL, PMI2_ID_NULL, "key", value, sizeof value, &length)) return 2;
    printf("rank %d of %d reads %s\n", rank, size, value);
    return PMI2_Finalize();
}
END
job -N2 'srun --mpi=pmi2 ~/exchange | sort'
