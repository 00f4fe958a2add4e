/* The commands of the archive: etcd, etcdctl, etcdutl and balsadm are this program under four names.

   It finds its own directory, following symlinks, and runs the Python there with start.pyc, which knows
   the rest. Nothing in the environment changes which Python that is: -I makes it ignore all PYTHON* variables. */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <unistd.h>

/* Beside the command, as unpacked; or in a sibling directory, as in /usr/bin and /usr/lib.
   The build defines PACKAGE as "balsad" or "balsadm". */
static const char *const HOMES[] = {"/lib/" PACKAGE, "/../lib/" PACKAGE};

int main(int argc, char **argv) {
    char self[PATH_MAX];
    ssize_t length = readlink("/proc/self/exe", self, sizeof self - 1);
    if (length > 0) {
        self[length] = 0;
    } else if (!realpath((const char *)getauxval(AT_EXECFN), self)) { /* no /proc */
        perror("balsad: cannot find the directory of this executable");
        return 127;
    }
    char *slash = strrchr(self, '/'), *program = slash + 1; /* the file's own name, whatever a link to it is called */
    *slash = 0;

    char python[PATH_MAX + 64], start[PATH_MAX + 64];
    for (size_t i = 0; i < sizeof HOMES / sizeof *HOMES; i++) {
        snprintf(python, sizeof python, "%s%s/bin/python3", self, HOMES[i]);
        snprintf(start, sizeof start, "%s%s/start.pyc", self, HOMES[i]);
        if (access(start, R_OK) != 0) continue;
        char **arguments = calloc(argc + 8, sizeof *arguments);
        if (!arguments) break;
        int n = 0;
        arguments[n++] = python;
        arguments[n++] = "-I"; /* no PYTHON* variable, no module from the working directory */
        arguments[n++] = "-S"; /* start.pyc adds the packages: site takes longer */
        arguments[n++] = "-B"; /* byte code is there already */
        arguments[n++] = start;
        arguments[n++] = program;
        arguments[n++] = argc > 0 ? argv[0] : program;
        for (int given = 1; given < argc; given++) arguments[n++] = argv[given];
        execv(python, arguments);
        fprintf(stderr, "%s: cannot run %s: %s\n", program, python, strerror(errno));
        return 126;
    }
    fprintf(stderr, "%s: the archive's lib/" PACKAGE " directory is not in %s: link to this command instead of copying it\n",
            program, self);
    return 127;
}
