/* Who counts for a commit: Raft's log, with pages that travel beside it. README.md has the bounds.
 *
 * A replica is the index up to which it is synced. Pages that are not synced count for nothing, so they
 * are left out. A message and its answer are one step; a lost message is a step that is not taken. */

/* The rules. Release 4b5889e5 has none of them. */
#define FOLLOWER_WAITS 1 /* it stores an uncommitted entry only if it can rebuild that index */
#define LEADER_WAITS 2   /* and so does the leader */
#define SYNCS_FIRST 4    /* a manifest replaces a log only once that is applied and synced */
#define KEEPS_PARCEL 8   /* a parcel stays while the log names it, until the replica is beyond it */
#define REMEMBERS 16     /* a record is without its parcel only if the disk says that it is committed */
#define LEADER_LEARNS 32 /* a leader that cannot commit learns from a follower what is committed */
#ifndef WITHOUT
#define WITHOUT 0
#endif
#define rule(r) ((WITHOUT & (r)) == 0)

#define N 3
#ifndef VOTERS
#define VOTERS ((1 << N) - 1)
#endif
#ifndef WRITES
#define WRITES 2
#endif
#ifndef CHANGES
#define CHANGES 1
#endif
#ifndef CRASHES
#define CRASHES 1
#endif
#ifndef PARCELS
#define PARCELS 1
#endif
#ifndef MANIFESTS
#define MANIFESTS 1
#endif
#ifndef ONLY_LOSS /* 1: report only that a majority has lost a commit */
#define ONLY_LOSS 0
#endif
#define LENGTH (WRITES + CHANGES + CRASHES + 4) /* each election adds a barrier */

/* An entry is its term and its kind. CHANGE + n gives node n a vote, or takes it away. */
#define BARRIER 0
#define SMALL 1
#define PARCEL 2
#define CHANGE 3
#define entry(kind) (term * 8 + (kind))
#define kind(e) ((e) % 8)
#define term_of(e) ((e) / 8)

typedef Node {
    byte log[LENGTH];    /* from 1. Up to the manifest, only terms and voters are still known */
    byte parcel[LENGTH]; /* the entry whose parcel is on the disk */
    byte last, manifest, replica;
    byte commit;         /* in memory */
    byte remembered;     /* on the disk */
    byte counted         /* the model's own: the last index that this node was counted for */
}
Node node[N];

#define NOBODY N
#define L node[leader]
#define ALL ((1 << N) - 1)
byte leader, term = 1, writes, changes, crashes, manifests;
byte acknowledged, members = VOTERS; /* the last committed entry but for barriers, and its voters */
byte alive = ALL;
bool is_calm; /* a minority is destroyed, and the others only recover */

/* Derived from the above after each step. */
byte builds[N], voters[N], shared[N], electors[N], committable;
hidden byte i, k, set;

#define has(set, n) (((set) >> (n)) & 1)
#define size(s) (has(s, 0) + has(s, 1) + has(s, 2))
#define is_majority(s, all) (2 * size((s) & (all)) > size(all))
#define max(a, b) ((a) > (b) -> (a) : (b))
#define min(a, b) ((a) < (b) -> (a) : (b))
#define rank(n) (term_of(node[n].log[node[n].last]) * LENGTH + node[n].last)
#define is_write(e) (kind(e) == SMALL || kind(e) == PARCEL)
#define has_pages(n, at, e) (kind(e) != PARCEL || node[n].parcel[at] == (e))
#define can_apply(n, at) \
    (!is_write(node[n].log[at]) || (at > node[n].manifest && has_pages(n, at, node[n].log[at])))

inline derive(n) {
    builds[n] = node[n].replica;
    voters[n] = VOTERS;
    shared[n] = 0;
    for (i : 1 .. node[n].last) {
        builds[n] = builds[n] + (builds[n] == i - 1 && can_apply(n, i));
        shared[n] = shared[n] + (leader != NOBODY && node[n].log[i] == L.log[i]);
        voters[n] = voters[n] ^ (kind(node[n].log[i]) >= CHANGE -> 1 << (kind(node[n].log[i]) - CHANGE) : 0)
    }
    electors[n] = 0;
    for (i : 0 .. N - 1) {
        electors[n] = electors[n] | (rank(i) <= rank(n)) << i
    }
}

inline stored_by(at) {
    set = 0;
    for (k : 0 .. N - 1) {
        set = set | (has(alive, k) && shared[k] >= at) << k
    }
}

/* Ends each step, and checks the promise. */
inline check() {
    set = 0;
    for (k : 0 .. N - 1) {
        derive(k);
        set = set | (has(alive, k) && builds[k] < acknowledged) << k;
        assert(ONLY_LOSS || builds[k] >= node[k].counted)
    }
    assert(!is_majority(set, members));
    committable = 0;
    for (i : 1 .. (leader != NOBODY -> L.last : 0)) {
        stored_by(i);
        committable = (term_of(L.log[i]) == term && is_majority(set, voters[leader]) -> i : committable)
    }
    skip
}

/* ---- The leader ---- */

#define leads (leader != NOBODY)
#define may_append (!is_calm && leads && (term == 1 || term_of(L.log[L.commit]) == term) && \
                    (!rule(LEADER_WAITS) || builds[leader] >= L.last))

inline append(what) {
    L.last++;
    L.log[L.last] = entry(what)
}

/* The parcel has reached all nodes but one. */
inline append_parcel(late) {
    writes++;
    append(PARCEL);
    for (k : 0 .. N - 1) {
        node[k].parcel[L.last] = (k == late || (k != leader && node[k].last >= L.last) ->
                                  node[k].parcel[L.last] : entry(PARCEL))
    }
    skip
}

inline commit_entries() {
    stored_by(committable);
    L.commit = committable;
    for (i : acknowledged + 1 .. committable) {
        members = members ^ (kind(L.log[i]) >= CHANGE -> 1 << (kind(L.log[i]) - CHANGE) : 0);
        for (k : 0 .. N - 1) {
            node[k].counted = (has(set, k) && kind(L.log[i]) != BARRIER -> i : node[k].counted)
        }
        acknowledged = (kind(L.log[i]) != BARRIER -> i : acknowledged)
    }
    skip
}

/* ---- Any node ---- */

#define me node[n]
#define follows (leads && leader != n)
#define next (shared[n] + 1)
#define may_store (!rule(FOLLOWER_WAITS) || next <= L.commit || kind(L.log[next]) == BARRIER || \
                   (builds[n] >= shared[n] && has_pages(n, next, L.log[next])))
#define may_fetch(from) (has(alive, from) && builds[n] < me.commit && \
                         node[from].replica >= me.commit)

inline copy_log(to) {
    for (i : 1 .. LENGTH - 1) {
        me.log[i] = (i <= to -> L.log[i] : 0)
    }
    me.last = to;
    me.commit = max(me.commit, min(L.commit, to))
}

#define remember(at) me.remembered = (rule(REMEMBERS) -> max(me.remembered, at) : 0)

inline delete_parcels(up_to) {
    for (i : 1 .. up_to) {
        remember((me.parcel[i] != 0 && i <= me.commit -> i : 0));
        me.parcel[i] = 0
    }
}

inline restart() {
    me.commit = max(me.manifest, me.remembered);
    leader = (leader == n -> NOBODY : leader)
}

/* It also clears what no longer matters, so that fewer states differ. */
inline destroy() {
    is_calm = true;
    alive = alive & ~(1 << n);
    for (i : 1 .. LENGTH - 1) {
        me.log[i] = 0;
        me.parcel[i] = 0
    }
    me.last = 0; me.manifest = 0; me.replica = 0; me.remembered = 0; me.counted = 0;
    writes = 0; changes = 0; crashes = 0; manifests = 0;
    restart()
}

#define step(guard, action) d_step { has(alive, n) && (guard) -> action; check() }

proctype server(byte n) {
end:
    do
    /* Proposals. */
    :: step(leader == n && may_append && writes < WRITES, writes++; append(SMALL))
    :: step(PARCELS && follows && may_append && writes < WRITES, append_parcel(n))
    :: step(PARCELS && leader == n && !rule(LEADER_WAITS) && may_append && writes < WRITES, append_parcel(n))
    :: step(follows && may_append && changes < CHANGES && voters[leader] == members,
            changes++; append(CHANGE + n))
    :: step(leader == n && committable > me.commit, commit_entries())

    /* What the leader sends: an entry, its parcel, the commit index, a manifest. */
    :: step(follows && next <= L.last && next > L.manifest && may_store,
            remember((has_pages(n, next, L.log[next]) || next > L.commit -> 0 : next)); copy_log(next))
    :: step(follows && next <= L.last && !has_pages(n, next, L.log[next]) && has_pages(leader, next, L.log[next]),
            me.parcel[next] = L.log[next])
    :: step(follows && min(L.commit, shared[n]) > me.commit, me.commit = min(L.commit, shared[n]))
    :: step(follows && next <= L.manifest && (!rule(SYNCS_FIRST) || me.replica >= min(builds[n], shared[n])),
            me.manifest = L.manifest; copy_log(L.manifest))

    /* The replica: apply, resync, compact, delete parcels. */
    :: step(me.replica < min(builds[n], me.commit), me.replica = min(builds[n], me.commit))
    :: step(may_fetch(0), me.replica = node[0].replica)
    :: step(may_fetch(1), me.replica = node[1].replica)
    :: step(may_fetch(2), me.replica = node[2].replica)
    :: step(!is_calm && manifests < MANIFESTS && me.manifest < me.commit && me.replica >= me.commit,
            manifests++; me.manifest = me.commit; delete_parcels(me.commit); me.remembered = 0)
    :: step(!is_calm && me.parcel[min(me.replica, me.commit)] != 0,
            k = min(me.replica, me.commit); delete_parcels(k))
    :: step(!rule(KEEPS_PARCEL) && !is_calm && me.commit == 0, delete_parcels(LENGTH - 1))

    /* Crashes and elections. */
    :: step(!is_calm && crashes < CRASHES, crashes++; restart())
    :: step(!leads && has(voters[n], n) && is_majority(electors[n] & alive, voters[n]),
            leader = n; term++; append(BARRIER))
    :: step(rule(LEADER_LEARNS) && is_calm && follows && me.commit > L.commit && next <= L.last && !may_store,
            L.commit = me.commit)

    /* The loss of this node, if the others are a majority of the old and the new voters. */
    :: step(!ONLY_LOSS && is_majority(alive & ~(1 << n), members) && is_majority(alive & ~(1 << n), voters[0]) &&
            is_majority(alive & ~(1 << n), voters[1]) && is_majority(alive & ~(1 << n), voters[2]),
            destroy())
    od
}

/* When the survivors have nothing left to do, all is committed, and each has all pages. */
init {
    d_step { check() }
    atomic {
        for (k : 0 .. N - 1) {
            run server(k)
        }
    }
end:
    atomic {
        timeout && is_calm;
        assert(leads && L.commit == L.last);
        for (k : 0 .. N - 1) {
            assert(!has(alive, k) || node[k].replica == L.last)
        }
    }
}
