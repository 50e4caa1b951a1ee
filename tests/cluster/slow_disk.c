// Loaded with LD_PRELOAD, this delays each fdatasync of a process for as long as the file $SLOW_DISK exists.

#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { DELAY_US = 150000 };

int fdatasync(int file) {
    const char *mark = getenv("SLOW_DISK");
    if (mark && access(mark, F_OK) == 0) {
        usleep(DELAY_US);
    }
    return (int)syscall(SYS_fdatasync, file);
}
