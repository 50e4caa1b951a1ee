// Loaded with LD_PRELOAD, this fails each read of the first sector of a regular file that has the sticky bit.

#include <errno.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { SECTOR_SIZE = 512 };

static int is_bad(int file, off_t offset) {
    struct stat found;
    int is_marked = fstat(file, &found) == 0 && S_ISREG(found.st_mode) && (found.st_mode & S_ISVTX);
    if (is_marked && offset < SECTOR_SIZE) {
        errno = EIO;
        return 1;
    }
    return 0;
}

ssize_t pread64(int file, void *into, size_t size, off_t offset) {
    return is_bad(file, offset) ? -1 : syscall(SYS_pread64, file, into, size, offset);
}

ssize_t read(int file, void *into, size_t size) {
    return is_bad(file, lseek(file, 0, SEEK_CUR)) ? -1 : syscall(SYS_read, file, into, size);
}
