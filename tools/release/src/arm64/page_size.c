/* Prints the page size that an emulated program sees. Newer versions of qemu ignore or refuse the option for it. */
#include <stdio.h>
#include <unistd.h>

int main(void) {
    printf("%ld\n", sysconf(_SC_PAGESIZE));
    return 0;
}
