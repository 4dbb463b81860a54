/* With LD_PRELOAD, makes Python and native libraries see a machine with 128 cores. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <sched.h>
#include <unistd.h>

enum { CORES = 128 };

int get_nprocs(void) { return CORES; }

long sysconf(int name) {
    if (name == _SC_NPROCESSORS_CONF || name == _SC_NPROCESSORS_ONLN) return CORES;
    return ((long (*)(int))dlsym(RTLD_NEXT, "sysconf"))(name);
}

int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set) {
    if (8 * size < CORES) { /* The caller tries again with a larger set. */
        errno = EINVAL;
        return -1;
    }
    CPU_ZERO_S(size, set);
    for (int core = 0; core < CORES; core++) CPU_SET_S(core, size, set);
    return 0;
}
