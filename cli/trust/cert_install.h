/* Verbs of `flotilla cert`. They return its exit code. */
#ifndef FLOTILLA_CLI_CERT_INSTALL_H
#define FLOTILLA_CLI_CERT_INSTALL_H

#include "cli/base/cli.h"

int cert_install(const struct args *a);
int cert_show(const struct args *a);
int cert_rotate(const struct args *a); /* on all nodes: cert_rotate.c */

#endif
