/** The deliberately broken builds that the chaos harness must report. Each behaves correctly until its trigger occurs. */
import type { Mutant } from '../../sim/mutants/mutant.ts';

export type Edit = Pick<Mutant, 'file' | 'find' | 'replace'>;

export interface BrokenBuild {
  readonly name: string;
  readonly description: string;
  /** Applied in order. A string is the name of a mutant in `test/sim/mutants`. */
  readonly edits: readonly (Edit | string)[];
  /** The nemeses that expose the bug, in the syntax of the harness's command line. */
  readonly nemeses: string;
  /** Further flags that the bug needs. */
  readonly flags?: readonly string[];
  /** True if the bug can keep the cluster from coming back, so that no client lives to see a violation. */
  readonly mayNotRecover?: boolean;
}

export const BROKEN_BUILDS: readonly BrokenBuild[] = [
  {
    name: 'unconfirmed-reads',
    description: 'A leader serves reads without confirming that a majority still follows it.',
    edits: ['read-without-quorum'],
    nemeses: 'deposed-leader',
  },
  {
    name: 'unsynced-log',
    description: 'The write-ahead log is never synced, so a power cut loses acknowledged writes.',
    edits: [{ file: 'src/raft/log/node-log-files.ts', find: 'fdatasyncSync(this.#fd);', replace: '' }],
    nemeses: 'power-cut:all',
    mayNotRecover: true,
  },
  {
    name: 'early-acknowledgement',
    description: 'A replica acknowledges an append before its sync has finished.',
    edits: [
      {
        file: 'src/raft/runtime/log-writer.ts',
        find: 'this.#switching === null ? durable : durable.then(() => this.#switching);',
        replace: 'this.#switching ?? Promise.resolve();',
      },
    ],
    nemeses: 'disk-stall',
  },
  {
    name: 'forgotten-vote',
    description: 'A replica does not store its vote, so it can vote again in the same term after a restart.',
    edits: ['vote-not-persisted'],
    nemeses: 'kill',
  },
  {
    name: 'forgotten-term',
    description: 'A replica restarts in term 0, so it can accept entries from a deposed leader.',
    edits: [
      {
        file: 'src/raft/runtime/replica-host.ts',
        find: 'await host.#resume(group);',
        replace: 'await host.#resume({ ...group, hardState: { ...group.hardState, term: term(0) } });',
      },
      { file: 'src/raft/core/core-state.ts', find: 'if (this.log.lastTerm > this.term) {', replace: 'if (false) {' },
    ],
    nemeses: 'kill',
  },
  {
    name: 'forgotten-entries',
    description: 'At a restart, a replica drops the acknowledged entries that it does not know to be committed.',
    edits: [
      {
        file: 'src/raft/runtime/resume.ts',
        find: 'entries: recovered.entries,',
        replace:
          'entries: recovered.entries.filter((entry) => entry.index <= Math.max(recovered.hardState.commit, applied.index)),',
      },
    ],
    nemeses: 'kill',
  },
  {
    name: 'views-pinned-in-turn',
    description: 'A snapshot pins its shards one after another, so it can show part of a transaction.',
    edits: ['views-pinned-in-turn'],
    nemeses: 'reshard',
  },
  {
    name: 'idempotency-left-behind',
    description: 'Idempotency records stay behind in a copy or a split, so a retry after the move is applied again.',
    edits: [
      // The digest must not cover the records, or the destination would refuse to install the slots.
      { file: 'src/kv/api/format/idempotency-codec.ts', find: '{ hashPair }', replace: '{ hash }' },
      {
        file: 'src/kv/api/format/idempotency-codec.ts',
        find: 'hashPair(IDEMPOTENCY_SEED, id, row);',
        replace: 'hash.fill(0);',
      },
      { file: 'src/kv/storage/store/migration/record-export.ts', find: ', ...bySlot(idempotencyStart)', replace: '' },
      { file: 'src/kv/storage/store/commands/idempotency.ts', find: '!state.exporting(slot)', replace: 'true' },
      {
        file: 'src/kv/storage/store/migration/split-fork.ts',
        find: 'await writeTotals(totals, command.slots, rows, nextTurn);',
        replace: `for (const { key, value } of await tableRows(engine, Table.Idempotency)) {
          const slot = key.readUInt16BE(1);
          if (!command.slots.some(([first, last]) => first <= slot && slot <= last)) continue;
          rows.delete(key);
          totals.idempotency[slot]--;
          totals.bytes[slot] -= key.length - 1 + value.length;
        }
        await writeTotals(totals, command.slots, rows, nextTurn);`,
      },
    ],
    nemeses: 'reshard',
  },
  {
    name: 'source-serves-reads',
    description:
      'The source of a move keeps serving reads of single keys after it has frozen and released their slots.',
    edits: [
      { file: 'src/kv/storage/store/kv-state-machine.ts', find: 'type MoveId,', replace: 'type MoveId, MoveOutcome,' },
      {
        file: 'src/kv/storage/store/kv-state-machine.ts',
        find: 'if (!state.slots.control.serves(slot))',
        replace: `const { control } = state.slots;
        const hasLeft = control.state[slot] === SlotState.Frozen || control.outcome[slot] === MoveOutcome.Given;
        if (!control.serves(slot) && !hasLeft)`,
      },
    ],
    nemeses: 'former-owner',
  },
  {
    name: 'partial-commit',
    description:
      'A new leader forgets the commit decisions of its predecessor, so the shards that have not received them abort.',
    edits: [
      {
        file: 'src/kv/data/txn/finisher.ts',
        find: 'abort(id: TxnId, shard: GroupId): void {',
        replace: `isDelivering(decision: Decision): boolean {
          return this.#deliveries.has(decision);
        }
        abort(id: TxnId, shard: GroupId): void {`,
      },
      {
        file: 'src/kv/data/txn/recovery-task.ts',
        find: 'finisher.commit(id, decision)',
        replace: '!finisher.isDelivering(decision) || finisher.commit(id, decision)',
      },
    ],
    nemeses: 'coordinator',
  },
  {
    name: 'abort-when-unknown',
    description: 'A coordinator aborts the participants although its decision may have been committed.',
    edits: ['unknown-shared-commit-aborts'],
    nemeses: 'corrupt:running',
  },
  {
    name: 'late-watch-resume',
    description: 'A watch that resumes from a cursor omits the first change after the cursor.',
    edits: [
      {
        file: 'src/kv/data/watch/watcher.ts',
        find: '#lease: StartLease | null = null;',
        replace: '#lease: StartLease | null = null; #isResuming = false;',
      },
      {
        file: 'src/kv/data/watch/watcher.ts',
        find: 'if (!start.ok) return start.error;',
        replace: 'if (!start.ok) return start.error; this.#isResuming = cursor !== null && cursor !== UNSYNCED;',
      },
      {
        file: 'src/kv/data/watch/watcher.ts',
        find: 'const { kind, key } = event;',
        replace: 'if (this.#isResuming) { this.#isResuming = false; return; } const { kind, key } = event;',
      },
    ],
    nemeses: 'none',
  },
  {
    name: 'double-lock-grant',
    description: "After the leader of a lock's shard has failed, the next waiter gets the lock although it is held.",
    edits: [
      {
        file: 'src/kv/data/lease/lock-waits.ts',
        find: 'size = 0;',
        replace: 'size = 0; readonly #leaders = new Map<string, string>();',
      },
      {
        file: 'src/kv/data/lease/lock-waits.ts',
        find: 'if (holder.value !== null) return;',
        replace: `const { self, leaders, liveness } = this.#options;
        const leader = holder.value && leaders.leaderOf(Number(holder.value.shard.slice(1)));
        if (leader !== null && waits.size > 0) {
          const previous = this.#leaders.get(lockName(name)) ?? leader;
          this.#leaders.set(lockName(name), leader);
          if (previous !== leader && previous !== self && !(await liveness.probe(previous))) {
            const later = new StoreCalls(this.#options, background(TIMEOUT_MS));
            const lease = (await later.get(name)).value?.lease;
            if (lease) await later.execute({ ...UNCONDITIONAL, kind: 'release_key', key: name, lease, isLock: true });
          }
        }
        if (holder.value !== null) return;`,
      },
    ],
    nemeses: 'kill:one',
  },
  {
    name: 'range-lock-admits-insert',
    description: 'A single write can create a key in a range that a transaction has locked.',
    // Narrower than the mutant of this name: transactions, overwrites and deletions still respect the lock.
    edits: [
      {
        file: 'src/kv/cluster/executor/local-executor.ts',
        find: 'if (!keys?.some(',
        replace: "if ((write?.kind === 'put' && !replica.machine.txns.isLocked(write.key)) || !keys?.some(",
      },
      {
        file: 'src/kv/storage/store/commands/write.ts',
        find: 'if (state.txns.blocksWrite(key)) return LOCKED;',
        replace: `const isInsert = new KeyHandle(state, slot, key, state.clockMs, undefined, rowKey).revision === null;
        if (isInsert ? state.txns.isLocked(key) : state.txns.blocksWrite(key)) return LOCKED;`,
      },
    ],
    nemeses: 'none',
  },
  {
    name: 'aborted-append-uses-position',
    description: 'An append uses up a position although the comparison of its transaction is false.',
    edits: ['aborted-append-uses-position'],
    nemeses: 'none',
  },
  {
    name: 'emptied-log-reuses-position',
    description: 'An append to a log whose last entry was deleted gets the position of that entry.',
    edits: [
      {
        file: 'src/kv/storage/store/commands/append.ts',
        find: 'const position = positionAfter(counter, command); if (position === null) return',
        replace: `let position = positionAfter(counter, command);
        const isAlone = !command.earlier && !command.later;
        if (isAlone && position > 1n && log.shareRevision && log.open(entryKey(command.key, position - 1n)).revision === null)
          position--;
        if (position === null) return`,
      },
    ],
    nemeses: 'none',
  },
  {
    name: 'two-replicas-in-a-node',
    description: 'Placement takes the workers of a node for nodes, and the controller accepts that.',
    edits: [
      {
        file: 'src/shardctrl/planner/placement.ts',
        find: 'staying.some(({ node }) => inSameNode(node, id))',
        replace: 'staying.some(({ node }) => node === id)',
      },
      {
        file: 'src/shardctrl/planner/failure-domains.ts',
        find: 'others.some((other) => inSameNode(other.id, id))',
        replace: 'others.some((other) => other.id === id)',
      },
      { file: 'src/shardctrl/planner/failure-domains.ts', find: 'nodeOfWorker(id)', replace: 'id' },
      // Otherwise the order of equally good workers would still keep the replicas apart.
      {
        file: 'src/shardctrl/planner/failure-domains.ts',
        find: 'inTurn(a.node.id, b.node.id)',
        replace: '(a.node.id < b.node.id ? -1 : 1)',
      },
      { file: 'src/shardctrl/state/commands/members.ts', find: 'if (doubled !== undefined)', replace: 'if (false)' },
    ],
    nemeses: 'members,reshard',
    // In namespaces, each node would have its own address, which keeps the replicas apart as a host does.
    flags: ['--workers=3', '--network=proxy'],
  },
];
