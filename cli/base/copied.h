/* A copy of a node's directory has the original's addresses and keys, so a command that went by them would act
 * on the live cluster. */
#ifndef FLOTILLA_CLI_COPIED_H
#define FLOTILLA_CLI_COPIED_H

#include "cli/base/targets.h"

/* False only if it is certain that no daemon uses that directory, in any container. */
bool copied_may_have_daemon(const char *dir);

/* True, after a complaint, if that node's directory is a copy. */
bool copied_refuse(const char *dir);

/* The command announces a node's new address. A copy may do that, unless its original is in service. */
void copied_expect_move(void);

/* As copied_refuse, for t->home, which may also be a cluster's directory. It needs the login. */
bool copied_refuse_targets(const struct targets *t);

#endif
