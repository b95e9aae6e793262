/* Preloaded into every program of a lab. A worker then counts CPUS cores, and all others see the real ones. */
#define _GNU_SOURCE
#include <sched.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_worker;

__attribute__((constructor)) static void look(int count, char **words) {
    is_worker = count > 1 && strcmp(words[1], "worker") == 0;
}

int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set) {
    CPU_ZERO_S(size, set);
    if (!is_worker) return syscall(SYS_sched_getaffinity, pid, size, set) < 0 ? -1 : 0;
    for (int cpu = 0; cpu < CPUS; cpu++) CPU_SET_S(cpu, size, set);
    return 0;
}
