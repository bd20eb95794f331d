#include "cli/run/supervisor/advice.h"

#include <stdatomic.h>

#include "cli/base/cli.h"
#include "lib/directory/required.h"
#include "lib/format/posfile.h"

#define REMEMBERED 251
#define NEXT_TIME " cannot be replicated, and will fail with \"database is locked\": "
#define USE_WAL "set journal_mode=WAL in the program"

static const char *const texts[] = {
    [ADVICE_NOW_WAL] = "replicated databases are in WAL mode. If the program sets "
                       "journal_mode=DELETE, its next start will fail: change that to WAL "
                       "(--quiet hides this)",
    [ADVICE_TRUNCATE] = "journal_mode=TRUNCATE" NEXT_TIME USE_WAL,
    [ADVICE_PERSIST] = "journal_mode=PERSIST or locking_mode=EXCLUSIVE" NEXT_TIME
                       "set journal_mode=WAL and locking_mode=NORMAL in the program",
    [ADVICE_NO_JOURNAL] = "journal_mode=MEMORY or OFF" NEXT_TIME USE_WAL,
    [ADVICE_STAYS_WAL] = "a replicated database cannot leave WAL mode or be locked exclusively: "
                         "set journal_mode=WAL and locking_mode=NORMAL in the program",
    [ADVICE_EXCLUSIVE] = "locking_mode=EXCLUSIVE cannot be replicated: set locking_mode=NORMAL in "
                         "the program, and use SQLite's default VFS",
    [ADVICE_NO_LOCK] = "a write without SQLite's usual locks cannot be replicated and is refused: "
                       "use the default VFS (not unix-none or unix-dotfile), without nolock=1",
    [ADVICE_ENCRYPTED_NEW] = "an encrypted database cannot be replicated, so nothing was committed: "
                             "turn encryption off, or keep the file outside the node's directory",
    [ADVICE_ENCRYPTED] = "it is encrypted or not a database, so it is NOT replicated: decrypt it, "
                         "or keep the file outside the node's directory",
    [ADVICE_RESERVED_NAME] = "its name is reserved for the files beside a database, so it is NOT "
                             "replicated until it gets another name",
    [ADVICE_NOT_REPLICATED] = REQUIRED_REFUSAL,
    [ADVICE_REMOVED] = "the database was removed or replaced while the program had it open: the "
                       "program must open it again",
};

static _Atomic bool knows_of_wal;

void advice_be_quiet(void)
{
    knows_of_wal = true;
}

void advise(const char *path, enum advice what)
{
    static _Atomic uint64_t given[REMEMBERED];
    uint64_t key = posfile_name_hash(path) + what;

    if (what == ADVICE_NOW_WAL && atomic_exchange(&knows_of_wal, true)) {
        return;
    }
    if (atomic_exchange(&given[key % REMEMBERED], key) != key) {
        complain("%s: %s", path, texts[what]);
    }
}
