/* Between the files of membership.h. */
#ifndef FLOTILLA_MEMBERSHIP_IMPL_H
#define FLOTILLA_MEMBERSHIP_IMPL_H

#include <stddef.h>

#include "daemon/leader/membership.h"

/* Is the order possible now? A REPLACE without an address gets the old one. FLO_OK, or why not,
 * with a line in text; as membership_order. */
int membership_check(const struct node *n, struct member_order *o, char *text, size_t text_n);

/* FLO_OK if this node takes orders; else FLO_NOTLEADER. */
int membership_check_leader(const struct node *n, char *text, size_t text_n);

/* FLO_BUSY, with the running order in text. */
int membership_refuse_another(const struct membership *m, char *text, size_t text_n);

/* rc, with why in text. */
int membership_refuse(char *text, size_t n, int rc, const char *why);

/* FLO_BUSY, because that member lacks pages. */
int membership_refuse_lacking(const struct node *n, uint32_t id, char *text, size_t text_n);

#endif
