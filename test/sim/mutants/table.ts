/**
 * The mutants: one deliberate bug per safety property. Only `npm run sim:mutants` checks the snippets against the
 * source, so a refactoring does not have to update them right away.
 */
import type { Mutant } from './mutant.js';

export const MUTANTS: readonly Mutant[] = [
  // Upgrades
  {
    name: 'level-active-too-early',
    property: 'a feature level becomes active only after every shard has logged it',
    file: 'src/shardctrl/upgrade/upgrade-driver.ts',
    find: 'scope.shards.ready(id, timeoutMs, level)',
    replace: 'scope.shards.ready(id, timeoutMs)',
    seed: 8,
  },
  {
    name: 'pledge-not-persisted',
    property: 'every node has durably pledged a feature level before it is committed',
    file: 'src/kv/cluster/level-pledge.ts',
    find: 'this.#save(level);',
    replace: '',
    seed: 8,
  },

  // Elections and replication
  {
    name: 'double-vote',
    property: 'a replica votes at most once per term',
    file: 'src/raft/core/election.ts',
    find: 'core.vote === NO_REPLICA &&',
    replace: '',
    seed: 2,
  },
  {
    name: 'vote-not-persisted',
    property: 'a vote survives a restart',
    file: 'src/raft/core/raft-core.ts',
    find: 'return this.#saved;',
    replace: 'return { ...this.#saved, vote: 0 };',
    seed: 5,
  },
  {
    name: 'vote-for-stale-log',
    property: 'a leader holds every committed entry',
    file: 'src/raft/core/election.ts',
    find: 'core.log.isUpToDate(request.index, request.logTerm)',
    replace: 'true',
    seed: 2,
  },
  {
    name: 'append-without-match',
    property: 'logs that share an entry agree on all earlier entries',
    file: 'src/raft/core/follower.ts',
    find: '!log.matches(append.index, append.logTerm)',
    replace: 'append.index > log.last',
    seed: 2,
  },
  {
    name: 'commit-earlier-term',
    property: 'a leader counts replicas only for entries of its own term',
    file: 'src/raft/core/replication.ts',
    find: 'core.log.termOrZero(replicated) !== core.term',
    replace: 'false',
    seed: 2,
  },
  {
    name: 'commit-beyond-match',
    property: 'a follower commits only entries known to match the leader',
    file: 'src/raft/core/replication.ts',
    find: 'Math.min(member.match, core.log.commit)',
    replace: 'core.log.commit',
    seed: 2,
  },

  // Log durability
  {
    name: 'ack-before-sync',
    property: 'a committed entry is durable on a majority',
    file: 'src/raft/core/follower.ts',
    find: 'outbox.sendAfterAppend(',
    replace: 'outbox.send(',
    seed: 2,
  },
  {
    name: 'segment-directory-not-synced',
    property: 'a new log segment survives a power cut',
    file: 'src/raft/log/segments/segmented-log.ts',
    find: 'file.sync(); this.#files.syncDirectory();',
    replace: 'file.sync();',
    seed: 1,
  },
  {
    name: 'failed-sync-ignored',
    property: 'a failed sync stops the node',
    file: 'src/raft/log/in-process-log-storage.ts',
    find: 'this.#log.sync();',
    replace: 'try { this.#log.sync(); } catch {}',
    seed: 2,
  },
  {
    name: 'corruption-taken-for-torn-tail',
    property: 'recovery never silently drops synced entries',
    file: 'src/raft/log/segments/segment-scan.ts',
    find: 'classifyGaps(found, synced)',
    replace: 'classifyGaps(found, 0)',
    seed: 1,
  },
  {
    name: 'compact-before-flush',
    property: 'the log is compacted only up to the flushed state',
    file: 'src/raft/runtime/snapshot/log-compaction.ts',
    find: 'rows.engine.flush()',
    replace: 'Promise.resolve()',
    seed: 1,
  },

  // Snapshots
  {
    name: 'snapshot-not-flushed',
    property: 'a snapshot is durable before it replaces the log',
    file: 'src/raft/runtime/snapshot/snapshot-receiver.ts',
    find: 'await stream.engine!.flush();',
    replace: '',
    seed: 1,
  },
  {
    name: 'snapshot-keeps-conflicting-log',
    property: 'a snapshot replaces a conflicting log',
    file: 'src/raft/core/follower.ts',
    find: 'log.matches(snapshot.index, snapshot.term)',
    replace: 'snapshot.index <= log.last',
    seed: 10,
  },
  {
    name: 'snapshot-without-configuration',
    property: 'a snapshot installs its configuration',
    file: 'src/raft/core/follower.ts',
    find: 'core.conf = snapshot.conf;',
    replace: '',
    seed: 2,
  },

  // Membership
  {
    name: 'joint-commit-by-new-voters',
    property: 'a joint configuration commits with a majority of both halves',
    file: 'src/raft/core/leadership.ts',
    find: 'committedIndex(this.voters, this.outgoing)',
    replace: 'committedIndex(this.voters, [])',
    seed: 7,
  },
  {
    name: 'lagging-learner-promoted',
    property: 'a learner catches up before it votes',
    file: 'src/raft/core/membership.ts',
    find: 'behind !== NO_REPLICA',
    replace: 'false',
    seed: 2,
  },

  // Reads
  {
    name: 'read-without-quorum',
    property: 'a quorum confirms leadership before a read',
    file: 'src/raft/core/reads.ts',
    find: 'if (lead.isOnlyVoter) respond',
    replace: 'if (true) respond',
    seed: 1,
  },
  {
    name: 'read-before-apply',
    property: 'a read waits until its read index is applied',
    file: 'src/raft/runtime/read/pending-reads.ts',
    find: 'confirmed.index <= index',
    replace: 'confirmed.index <= index + 1',
    seed: 4,
  },
  {
    name: 'staleness-understated',
    property: 'a stale read respects its bound',
    file: 'src/raft/runtime/read/leader-contact.ts',
    find: 'bound > 0 ? bound : commit',
    replace: 'commit',
    seed: 4,
  },

  // Idempotency
  {
    name: 'retry-applied-again',
    property: 'a write with an idempotency key takes effect once',
    file: 'src/kv/store/commands/idempotency.ts',
    find: 'idempotencyExpires(row) <= this.#state.clockMs',
    replace: 'true',
    seed: 2,
  },
  {
    name: 'fingerprint-ignored',
    property: 'an idempotency key cannot be reused for a different write',
    file: 'src/kv/store/commands/idempotency.ts',
    find: 'sameFingerprint(row, fingerprint)',
    replace: 'true',
    seed: 1,
  },
  {
    name: 'unsafe-client-retry',
    property: 'the client does not retry an unprotected write with an unknown outcome',
    file: 'src/kv/client/calls/attempt-outcome.ts',
    find: 'error instanceof NotSent',
    replace: 'true',
    seed: 1,
  },

  // Batches and session reads
  {
    name: 'lost-bundle-resent',
    property: 'a batch resends only operations that were rejected or have an idempotency key',
    file: 'src/kv/routing/bundle.ts',
    find: 'replies === null ? result :',
    replace: "replies === null ? { kind: 'unsent' } :",
    seed: 4,
  },
  {
    name: 'batch-out-of-order',
    property: 'the operations of a batch on one key run in order',
    file: 'src/kv/routing/batch.ts',
    find: "key.toString('latin1')",
    replace: 'String(position)',
    seed: 1,
  },
  {
    name: 'increment-clears-expiry',
    property: 'an increment keeps the expiry that a touch has set',
    file: 'src/kv/store/commands/incr.ts',
    find: 'old?.expires_ms ??',
    replace: '',
    seed: 1,
  },
  {
    name: 'session-index-ignored',
    property: 'a session read is never older than its token',
    file: 'src/kv/replica/session-position.ts',
    find: 'replica.applied < index',
    replace: 'false',
    seed: 1,
  },

  // Transactions and locks, as clients see them
  {
 name: 'participant-skips-write', property: 'a transfer changes both accounts or neither', file: 'src/kv/store/txn/participant-commands.ts', find: 'commit?.prepareIndex === prepared.index', replace: 'false', caughtBy: 'add up to', seed: 1 },
  {
 name: 'read-ignores-lock', property: 'multi-key histories are strictly serializable', file: 'src/kv/replica/local-executor.ts', find: 'txns.holderOf(key)', replace: 'undefined', caughtBy: 'dependency cycle', seed: 1 },
  {
 name: 'fencing-token-wraps', property: 'fencing tokens only rise', file: 'src/kv/client/coordination/lock.ts', find: 'BigInt(revision)', replace: 'BigInt(revision % 64 + 1)', caughtBy: 'the fencing token of', seed: 1 },
  {
 name: 'lost-lock-writes', property: 'a guarded transaction fails once the lock is lost', file: 'src/kv/client/coordination/transaction.ts', find: 'this.ifValue(lock.key, lock.value)', replace: 'this', caughtBy: 'written with fencing token', seed: 1 },

  // Expiry
  {
    name: 'expired-key-readable',
    property: 'an expired key is never read',
    file: 'src/kv/store/kv-state-machine.ts',
    find: 'isDue(state, row) ? MISSING :',
    replace: '',
    seed: 1,
  },
  {
    name: 'shard-clock-goes-back',
    property: 'the time of a shard never decreases',
    file: 'src/kv/store/kv-state-machine.ts',
    find: 'Math.max(state.clockMs, stampOf(bytes))',
    replace: 'stampOf(bytes)',
    seed: 4,
  },

  // Migration
  {
    name: 'write-to-frozen-slot',
    property: 'a shard applies writes only to slots that it serves',
    file: 'src/kv/store/commands/write.ts',
    find: '!state.slots.control.serves(slot)',
    replace: 'false',
    seed: 1,
  },
  {
    name: 'dirty-keys-not-tracked',
    property: 'writes during a copy reach the destination',
    file: 'src/kv/store/commands/key-handle.ts',
    find: 'state.exporting(slot)',
    replace: 'false',
    seed: 1,
  },
  {
    name: 'install-ignores-digest',
    property: 'only a complete copy is installed',
    file: 'src/kv/store/migration/slot-commands.ts',
    find: 'sums.digest !== command.digest',
    replace: 'false',
    seed: 2,
  },
  {
    name: 'revision-not-carried',
    property: 'revisions keep increasing across a move',
    file: 'src/kv/store/migration/slot-commands.ts',
    find: 'Math.max(state.revision, command.revision)',
    replace: 'state.revision',
    seed: 1,
  },
  {
    name: 'unfreeze-before-abort',
    property: 'a slot never has two owners',
    file: 'src/shardctrl/migration/batch-run.ts',
    find: 'if (this.#isSourceServing) await',
    replace: 'await',
    seed: 2,
  },

  // Controller
  {
    name: 'concurrent-plans',
    property: 'only one plan runs at a time',
    file: 'src/shardctrl/state/commands/plan-start.ts',
    find: 'running !== null',
    replace: 'false',
    seed: 2,
  },
  {
    name: 'bootstrapped-controller-kept',
    property: 'a wiped node discards the controller replica that it bootstrapped',
    file: 'src/kv/peers/readmission.ts',
    find: 'host.has(CONTROLLER_GROUP)',
    replace: 'false',
    seed: 13,
  },
  {
    name: 'early-readmission',
    property: 'a wiped node is admitted only after its old replica ids are removed',
    file: 'src/shardctrl/model/shard-map.ts',
    find: 'groupsOf(map).some(([, group]) => hasReplicaOn(group, node))',
    replace: 'false',
    seed: 13,
  },
  {
    name: 'single-replica-shard',
    property: 'a shard never shrinks to one replica',
    file: 'src/shardctrl/state/commands/members.ts',
    find: 'size < minimum',
    replace: 'size < 1',
    seed: 1,
  },
  {
    name: 'settings-not-persisted',
    property: 'controller state survives a restart',
    file: 'src/shardctrl/state/controller-state.ts',
    find: 'this.#rows.put(rowKey(RowKind.Settings), settings);',
    replace: '',
    seed: 4,
  },
  {
    name: 'resize-done-early',
    property: 'a plan is done only when its shards have the requested replicas',
    file: 'src/shardctrl/state/commands/members.ts',
    find: 'hasSize(group, resize.after.length)',
    replace: 'true',
    seed: 32,
  },

  // Watch
  {
    name: 'watch-ignores-arrival',
    property: "a watcher reads a move's source before its destination",
    file: 'src/kv/watch/change-merger.ts',
    find: '!this.#hasRead(freeze)',
    replace: 'false',
    seed: 2,
  },
  {
    name: 'watch-ignores-departure',
    property: 'a key watch follows its key to another shard',
    file: 'src/kv/watch/filter.ts',
    find: "kind === 'key' && containsSlot(event.slots, slotOfKey(bytes))",
    replace: 'false',
    seed: 2,
  },
  {
    name: 'watch-repeats-events',
    property: 'a resumed watch repeats no event',
    file: 'src/kv/watch/change-merger.ts',
    find: 'if (!isAfter(position, reader.position)) continue;',
    replace: '',
    seed: 2,
  },
  {
    name: 'watch-below-floor',
    property: 'a cursor below the floor expires instead of skipping events',
    file: 'src/kv/watch/history-service.ts',
    find: 'after < history.floor',
    replace: 'false',
    seed: 4,
  },
  {
    name: 'watch-misses-expiry',
    property: 'a watcher receives every change',
    file: 'src/kv/store/commands/key-handle.ts',
    find: 'state.level > 0',
    replace: "state.level > 0 && kind !== 'expire'",
    seed: 2,
  },

  // Two-phase commit
  {
    name: 'decision-forgotten-early',
    property: 'a decision outlives the locks of its participants',
    file: 'src/kv/txn/finisher.ts',
    find: 'missing.length === 0',
    replace: 'true',
    seed: 1,
  },
  {
    name: 'decision-never-forgotten',
    property: 'no transaction record remains at the end',
    file: 'src/kv/txn/recovery-task.ts',
    find: 'delivered.length > 0',
    replace: 'false',
    seed: 1,
  },
  {
    name: 'freeze-ignores-locks',
    property: 'frozen slots have no locks',
    file: 'src/kv/store/state/txn-table.ts',
    find: 'keys.some(({ slot }) => containsSlot(slots, slot))',
    replace: 'false',
    seed: 4,
  },
];
