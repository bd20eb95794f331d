/* Settings of the program that cannot be replicated. Its SQLite only reports "database is locked"
 * or "disk I/O error", so the supervisor names the setting on stderr, once for each database. */
#ifndef FLOTILLA_RUNNER_ADVICE_H
#define FLOTILLA_RUNNER_ADVICE_H

enum advice {
    ADVICE_NOW_WAL,
    ADVICE_TRUNCATE,
    ADVICE_PERSIST,
    ADVICE_NO_JOURNAL,
    ADVICE_STAYS_WAL,
    ADVICE_EXCLUSIVE,
    ADVICE_NO_LOCK,
    ADVICE_ENCRYPTED_NEW,
    ADVICE_ENCRYPTED,
    ADVICE_RESERVED_NAME,
    ADVICE_NOT_REPLICATED,
    ADVICE_REMOVED
};

/* Thread-safe. */
void advise(const char *path, enum advice what);

/* Leave out ADVICE_NOW_WAL, which is only a precaution. */
void advice_be_quiet(void);

#endif
