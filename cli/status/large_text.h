/* A line for each large transaction that a node's /status tells of. */
#ifndef FLOTILLA_CLI_LARGE_TEXT_H
#define FLOTILLA_CLI_LARGE_TEXT_H

#include <jansson.h>
#include <stdio.h>

void large_write(FILE *f, json_t *status);

#endif
