/* The command ".file" of program.c. */
#ifndef FLOTILLA_TESTS_PROGRAM_FILES_H
#define FLOTILLA_TESTS_PROGRAM_FILES_H

/* VERB|PATH[|PATH or LENGTH]. Prints 0 or the errno. */
int do_file(char *text);

#endif
