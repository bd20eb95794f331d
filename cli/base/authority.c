/* A cluster's authorities, in a file; see authority.h. */
#include "cli/base/authority.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/base/cli.h"
#include "cli/base/files.h"
#include "cli/base/trusted.h"
#include "lib/base/error.h"
#include "lib/base/fileio.h"
#include "lib/trust/bundle.h"
#include "lib/trust/issue.h"

/* ---- Private files ------------------------------------------------------------------------ */

int read_opened(int fd, const char *path, char **text)
{
    char *bytes = must(malloc(BUNDLE_BYTES_MAX));
    ssize_t n = fd >= 0 ? read_all(fd, bytes, BUNDLE_BYTES_MAX - 1) : -1;

    if (n < 0) {
        complain("%s: %s", path, strerror(errno));
    } else if (n == BUNDLE_BYTES_MAX - 1) {
        complain("%s: longer than any file of certificates that Flotilla makes", path);
        n = -1; /* half of it, written back, would lose the rest */
    }
    if (fd >= 0) {
        close(fd);
    }
    if (n < 0) {
        free(bytes);
        return CLI_USAGE;
    }
    bytes[n] = '\0';
    for (char *cr = bytes; (cr = strchr(cr, '\r')) != NULL; cr++) {
        *cr = cr[1] == '\n' ? '\r' : '\n';
    }
    *text = bytes;
    return CLI_OK;
}

int read_text(const char *path, char **text)
{
    return read_opened(open(path, O_RDONLY | O_CLOEXEC), path, text);
}

int read_private(const char *path, const char *option, char **text)
{
    int fd = trusted_open(path, option);
    struct stat st;

    if (fd < 0) {
        return CLI_USAGE;
    }
    if (fstat(fd, &st) == 0 && (st.st_mode & 077) != 0) {
        complain("%s: it contains a key, but other users may read it: run chmod 600 %s", path,
                 path);
        close(fd);
        return CLI_USAGE;
    }
    return read_opened(fd, path, text);
}

int write_private(const char *path, const char *text)
{
    return file_replace(path, text, 0600, NULL);
}

int authority_rewrite(const char *path, const char *text)
{
    struct stat st;

    return file_replace(path, text, 0600, stat(path, &st) == 0 ? &st : NULL);
}

/* ---- Authorities ------------------------------------------------------------------------------ */

int authority_get(const char *path, const char *option, const char *cluster, char **text,
                  bool *made)
{
    char why[BUNDLE_WHY_BYTES];
    int rc;

    if (access(path, F_OK) == 0 || errno != ENOENT) {
        return read_private(path, option, text);
    }
    if (issue_authority(cluster, text, why) != FLO_OK) {
        complain("%s", why);
        return CLI_USAGE;
    }
    rc = write_private(path, *text);
    *made = rc == CLI_OK;
    if (rc != CLI_OK) {
        issue_forget(*text);
    }
    return rc;
}

int authority_rotate(const char *path, const char *option)
{
    static const char *const steps[] = {
        ("step 1 of 3: the new authority is trusted, and the old one signs\n"
         "Now make and install new certificates for all nodes. Give Prometheus and\n"
         "other clients the public part of this file, which now has two certificates:\n"
         "  sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' authority.pem\n"
         "Then run this again"),
        ("step 2 of 3: the new authority signs, and the old one is trusted\n"
         "Now make and install new certificates for all nodes, and replace all tokens.\n"
         "Then run this again"),
        ("step 3 of 3: the old authority and its tokens are no longer valid\n"
         "Now make and install new certificates for all nodes")};
    char *before, *after, why[BUNDLE_WHY_BYTES];
    unsigned step = 0;
    int rc = read_private(path, option, &before);

    if (rc != CLI_OK) {
        return rc;
    }
    if (issue_rotate(before, &after, &step, why) != FLO_OK) {
        complain("%s: %s", path, why);
        rc = CLI_USAGE;
    } else {
        rc = authority_rewrite(path, after);
        issue_forget(after);
    }
    issue_forget(before);
    if (rc == CLI_OK) {
        puts(steps[step]);
        puts("This has changed only the file. After 'flotilla init' and 'join', one command does it all:\n"
             "  flotilla cert rotate --dir NODE-DIRECTORY");
    }
    return rc;
}
