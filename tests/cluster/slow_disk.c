// Loaded with LD_PRELOAD, this delays each fdatasync of a process for as long as the file $SLOW_DISK exists. While that
// file is not empty, the call hangs.

#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { DELAY_US = 150000 };

int fdatasync(int file) {
    const char *mark = getenv("SLOW_DISK");
    struct stat found;
    while (mark && stat(mark, &found) == 0) {
        usleep(DELAY_US);
        if (found.st_size == 0) {
            break;
        }
    }
    return (int)syscall(SYS_fdatasync, file);
}
