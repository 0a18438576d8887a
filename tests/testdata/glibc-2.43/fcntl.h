/* Since glibc 2.43, <fcntl.h> defines struct open_how for programs that define _GNU_SOURCE. C code that probes for the
   type in one mode and is compiled in the other then fails. With this folder on CPATH, an older glibc does the same. */
#include_next <fcntl.h>
#ifdef _GNU_SOURCE
#include <linux/openat2.h>
#endif
