/* Adds the numbers 1 to N over N ranks. With the argument `abort` or `leave`, the last rank does that instead. */
#include <mpi.h>
#include <stdio.h>
#include <string.h>

int main(int count, char **words) {
    int rank, size, sum, neighbours;
    MPI_Comm node;
    MPI_Init(&count, &words);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    int own = rank + 1;
    if (count > 1 && own == size) return strcmp(words[1], "abort") ? 0 : MPI_Abort(MPI_COMM_WORLD, 3);
    MPI_Allreduce(&own, &sum, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    MPI_Comm_split_type(MPI_COMM_WORLD, MPI_COMM_TYPE_SHARED, 0, MPI_INFO_NULL, &node);
    MPI_Comm_size(node, &neighbours);
    if (rank == 0) printf("sum %d, %d on this node\n", sum, neighbours);
    return MPI_Finalize();
}
