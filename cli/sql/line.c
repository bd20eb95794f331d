/* A line from the keyboard. With libedit, if it was there when this was built, it can be edited,
 * with a history and completion; else there is the terminal's own editing. Either way the stream
 * is kept alive between keys. */
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/sql/sql.h"
#include "lib/wire/wire.h"

static struct sql *session;
static bool continues;

/* Asked for at each redraw: a transaction may end while a line is typed. */
static char *prompt(void)
{
    static char text[DB_NAME_MAX + sizeof "rolled back> "];
    enum sql_state state = session->connection.state;
    const char *lost = session->connection.is_in_doubt ? "unknown" : "rolled back";

    snprintf(text, sizeof text, "%*s> ", (int)strlen(session->database),
             continues           ? "..."
             : state == SQL_IDLE ? session->database
             : state == SQL_OPEN ? "BEGIN"
                                 : lost);
    return text;
}

/* False after Ctrl-C, or if the connection is lost.
 * redraw is called when a message has come between the keys. */
static bool wait_for_key(void (*redraw)(void))
{
    for (;;) {
        bool was_kept = session->connection.baton != NULL;
        int rc;

        session->in_line = true;
        rc = sql_wait(session, STDIN_FILENO, POLLIN);
        session->in_line = false;
        if (rc == CLI_OK || !was_kept || sql_is_interrupted(session) || session->connection.state == SQL_GONE) {
            return rc == CLI_OK;
        }
        redraw();
    }
}

#ifdef HAVE_LIBEDIT
#include <histedit.h>
#include <wchar.h>

static EditLine *editor;
static History *entries;

static char *get_prompt(EditLine *e)
{
    (void)e;
    return prompt();
}

static void redraw(void)
{
    el_set(editor, EL_REFRESH);
}

/* 1, or 0 at the end, or -1. Byte by byte, so that what is pasted stays where poll() sees it. */
static int get_key(EditLine *e, wchar_t *key)
{
    mbstate_t state = {0};

    while (wait_for_key(redraw)) {
        char byte;
        ssize_t n = read(STDIN_FILENO, &byte, 1);
        size_t used = n == 1 ? mbrtowc(key, &byte, 1, &state) : 0;

        if (n != 1 || used <= 1) {
            return (int)n;
        }
        if (used == (size_t)-1) {
            if ((unsigned char)byte < 0x80) { /* it is the next key, and may be a quote */
                el_push(e, (char[]){byte, '\0'});
            }
            *key = L'\ufffd'; /* shows that something was no UTF-8 */
            return 1;
        }
    }
    errno = EINTR;
    return -1;
}

/* A Tab in pasted text, or before the first word, is white space. */
static unsigned char complete(EditLine *e, wint_t key)
{
    struct pollfd more = {.fd = STDIN_FILENO, .events = POLLIN};
    const LineInfo *info = el_line(e);
    char *line = format("%.*s", (int)(info->cursor - info->buffer), info->buffer);
    struct sql_completion c = {0};
    unsigned char next = CC_REFRESH;

    (void)key;
    if (poll(&more, 1, 0) > 0 || line[strspn(line, " \t")] == '\0') {
        el_insertstr(e, "\t");
    } else if ((c = sql_complete(session, line)).word != NULL) {
        el_deletestr(e, (int)mbstowcs(NULL, line + c.start, 0));
        el_insertstr(e, c.word);
    } else if (c.choices != NULL) {
        printf("\n%s\n", c.choices);
        next = CC_REDISPLAY;
    } else {
        next = CC_REFRESH_BEEP;
    }
    free(c.word);
    free(c.choices);
    free(line);
    return next;
}

static void open_editor(void)
{
    json_t *earlier = sql_history_load(), *entry;
    HistEvent event;
    size_t i;

    editor = must(el_init("flotilla", stdin, stdout, stderr));
    entries = must(history_init());
    history(entries, &event, H_SETSIZE, SQL_HISTORY_ENTRIES);
    history(entries, &event, H_SETUNIQUE, 1);
    json_array_foreach(earlier, i, entry) {
        history(entries, &event, H_ENTER, json_string_value(entry));
    }
    json_decref(earlier);
    el_set(editor, EL_PROMPT, get_prompt);
    el_set(editor, EL_EDITOR, "emacs");
    el_set(editor, EL_HIST, history, entries);
    el_set(editor, EL_GETCFN, get_key);
    /* el_set would copy the names, and never free them. */
    el_wset(editor, EL_ADDFN, L"complete", L"Complete a name", complete);
    el_set(editor, EL_BIND, "^I", "complete", NULL);
    el_set(editor, EL_BIND, "^R", "em-inc-search-prev", NULL);
}

char *sql_line(struct sql *s, bool continued)
{
    const char *line;
    size_t length;
    int n = 0;

    session = s;
    continues = continued;
    if (editor == NULL) {
        open_editor();
    }
    /* Before the prompt shows, or a Ctrl-D right after it is lost. */
    el_set(editor, EL_PREP_TERM, 1);
    line = el_gets(editor, &n);
    if (line == NULL || n <= 0) {
        return NULL;
    }
    length = strlen(line);
    return must(strndup(line, length - (length > 0 && line[length - 1] == '\n')));
}

void sql_line_remember(const char *entry)
{
    HistEvent event;

    if (history(entries, &event, H_ENTER, entry) > 0) { /* else it repeats the last one */
        sql_history_add(entry);
    }
}

void sql_line_close(void)
{
    if (editor != NULL) {
        el_end(editor);
        history_end(entries);
    }
}

#else

#define LINE_BYTES 4096 /* a terminal edits no longer ones */

static void redraw(void)
{
    fputs(prompt(), stdout);
}

/* A terminal gives one line for each read. */
char *sql_line(struct sql *s, bool continued)
{
    char line[LINE_BYTES];
    ssize_t n;

    session = s;
    continues = continued;
    redraw();
    n = wait_for_key(redraw) ? read(STDIN_FILENO, line, sizeof line) : 0;
    return n > 0 ? must(strndup(line, (size_t)n - (line[n - 1] == '\n'))) : NULL;
}

void sql_line_remember(const char *entry)
{
    (void)entry;
}

void sql_line_close(void)
{
}

#endif
