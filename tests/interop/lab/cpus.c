/* Preloaded into a worker, which then counts CPUS cores. Its children see the real ones. */
#define _GNU_SOURCE
#include <sched.h>
#include <stdlib.h>

__attribute__((constructor)) static void spare_children(void) { unsetenv("LD_PRELOAD"); }

int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set) {
    CPU_ZERO_S(size, set);
    for (int cpu = 0; cpu < CPUS; cpu++) CPU_SET_S(cpu, size, set);
    return 0;
}
