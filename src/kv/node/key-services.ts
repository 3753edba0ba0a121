/** Wires the services that execute, forward and meter key requests. */

import { slotOfKey } from '../../shardctrl/index.ts';
import { isReadOnly } from '../api/data/keys.ts';
import type { KvService } from '../api/index.ts';
import type { WriteAudit } from '../auth/write-audit.ts';
import { LocalExecutor } from '../cluster/executor/local-executor.ts';
import { Proposer } from '../cluster/executor/proposer.ts';
import { Broadcaster } from '../data/broadcast/broadcaster.ts';
import { CursorTable } from '../data/broadcast/cursor-table.ts';
import { peerQueries } from '../data/broadcast/peer-queries.ts';
import { deleteListed } from '../data/delete/delete-listed.ts';
import { type DeleteRangeOptions, deleteRange } from '../data/delete/delete-range.ts';
import { checkDeletable } from '../data/delete/read-only-ranges.ts';
import { Coordination } from '../data/lease/coordination.ts';
import { isLeasedPut } from '../data/lease/leased-writes.ts';
import { ListService } from '../data/list/list-service.ts';
import { withAppendTime, withAppendTimes } from '../data/log/append-time.ts';
import { deleteLog } from '../data/log/delete-log.ts';
import { LogLists } from '../data/log/log-lists.ts';
import { LogWaits } from '../data/log/log-waits.ts';
import { readLog } from '../data/log/read-log.ts';
import { runBatch } from '../data/routing/batch.ts';
import { serveForwarded } from '../data/routing/forward-service.ts';
import type { SharedBatch } from '../data/routing/operation.ts';
import { Router } from '../data/routing/router.ts';
import { openSession } from '../data/routing/session.ts';
import { transact } from '../data/routing/transact.ts';
import { serveEstimates } from '../data/snapshot-reads/key-estimates.ts';
import { reserve } from '../data/snapshot-reads/reserve.ts';
import { SnapshotService } from '../data/snapshot-reads/snapshot-service.ts';
import { type FolderSizes, serveFolderSizes } from '../data/space/folder-sizes.ts';
import { limitTransaction, limitWrite } from '../data/space/quota-gate.ts';
import { QuotaUsage } from '../data/space/quota-usage.ts';
import { servePartReads } from '../data/txn/part-reader.ts';
import { ReadOnlyTransactions } from '../data/txn/read-only.ts';
import { Transactions } from '../data/txn/transactions.ts';
import { SnapshotTable } from '../data/views/snapshot-table.ts';
import { ViewHolder } from '../data/views/view-holder.ts';
import type { WatchService } from '../data/watch/watch-service.ts';
import { LoadMeter } from '../reshard/load/load-meter.ts';
import type { NodeContext } from './node-context.ts';
import type { NodePorts, NodeSetup } from './node-options.ts';

const MIN_ATTEMPT_MS = 500;

const hasResult = ({ kind }: { readonly kind: string }): boolean => kind !== 'failed';

export class KeyServices {
  readonly meter: LoadMeter;
  readonly router: Router;
  readonly cacheReads: LocalExecutor['cacheReads'];
  readonly transactions: Transactions;
  readonly coordination: Coordination;
  readonly snapshots: SnapshotService;
  readonly openSnapshots: SnapshotTable;
  readonly viewHolder: ViewHolder;
  readonly broadcaster: Broadcaster;
  readonly quotaUsage: QuotaUsage;
  readonly folderSizes: FolderSizes;
  readonly kv: KvService;
  readonly hasForwardedWrites: () => boolean;
  readonly #logWaits: LogWaits;

  constructor(
    context: NodeContext,
    setup: NodeSetup,
    watches: WatchService,
    audit: WriteAudit,
    { secretBytes: randomBytes, diskSpace }: Pick<NodePorts, 'secretBytes' | 'diskSpace'>,
  ) {
    const { raft, maxOperations, inflightBytes } = setup;
    const { self, clock, random, host, rpc, maps, leaders, liveness, clusterClock, diskGuard, proposalClockOf } =
      context;
    const recordLatency = (latencyMs: number): void => context.rateController.recordRequest(latencyMs);
    this.meter = new LoadMeter(clock, random);
    context.lockQueues.onWait = (key) => this.meter.countWait(key);
    const proposer = new Proposer({ clock, diskGuard, proposalClockOf });
    // The lease service is created last, because it needs the router. See `BeforePart`.
    this.transactions = new Transactions({
      ...context,
      proposer,
      load: this.meter,
      beforePart: (replica, part) => this.coordination.expiry.releaseEndedLocks(replica, part),
    });
    const executor = new LocalExecutor({
      diskGuard,
      load: this.meter,
      clock,
      lockQueues: context.lockQueues,
      heldWrites: context.heldWrites,
      proposer,
      coordinator: this.transactions.coordinator,
    });
    this.cacheReads = executor.cacheReads;
    this.hasForwardedWrites = serveForwarded({ host, rpc, maps, clusterClock, executor });
    this.router = new Router({
      self,
      clock,
      host,
      rpc,
      maps,
      leaders,
      clusterClock,
      executor,
      outages: context.outages,
      attemptMs: Math.max(MIN_ATTEMPT_MS, raft.electionTimeoutMs),
      maxOperations,
      inflightBytes,
      recordLatency,
      isFull: (shard) => !diskGuard.acceptsWrites(shard),
      describeUnhealthy: (shard) => liveness.describeUnhealthy(maps.membersOf(shard)),
    });
    this.snapshots = new SnapshotService(context, (keys) => this.transactions.coordinator.ended(keys));
    const isShortOfMemory = (): boolean => context.engines.retainsTooMuch === true;
    this.viewHolder = new ViewHolder(this.snapshots, { diskSpace, isShortOfMemory });
    context.health.onPoll(() => this.viewHolder.enforceLimits());
    this.openSnapshots = new SnapshotTable(this.snapshots, { randomBytes, responds: (id) => liveness.responds(id) });
    const lists = new ListService(this.snapshots, this.openSnapshots, this.viewHolder);
    const readOnly = new ReadOnlyTransactions(this.snapshots, setup.readBytes);
    servePartReads({ snapshots: this.snapshots, load: this.meter });
    const timed = async <T>(read: Promise<T>, succeeded: (outcome: T) => boolean): Promise<T> => {
      const startedMs = clock.monotonicMs();
      const outcome = await read;
      if (succeeded(outcome)) recordLatency(clock.monotonicMs() - startedMs);
      return outcome;
    };
    const shardOf: KvService['shardOf'] = (key) =>
      (maps.map?.shards.length ?? 0) > 1 ? maps.ownerOf(slotOfKey(key)) : null;
    this.folderSizes = serveFolderSizes(context);
    this.quotaUsage = new QuotaUsage(context);
    const route: Router['execute'] = (request, context, done, batch) =>
      this.router.execute(limitWrite(this.quotaUsage, request), context, done, batch);
    this.coordination = new Coordination({
      ...context,
      audit,
      kv: {
        execute: route,
        transact: (request, context) =>
          transact(this.router, limitTransaction(this.quotaUsage, request), context, clusterClock.nowMs()),
      },
      watch: (request, context) => watches.watch(request, context),
      shardOf,
      randomBytes,
      heartbeatMs: raft.heartbeatMs,
      nowMs: () => clusterClock.nowMs(),
    });
    const { writes, service } = this.coordination;
    const time = { maps, clusterClock };
    // Apart from the services of leases and locks, every audited write passes through one of these two functions.
    const execute = audit.wrapExecute<SharedBatch>((request, context, done, batch) =>
      isLeasedPut(request)
        ? writes.execute(request, context, done)
        : route(withAppendTime(time, request), context, done, batch),
    );
    const commit = audit.wrapTransact((request, context) => writes.transact(withAppendTimes(time, request), context));
    const peers = () => (maps.map?.nodes ?? []).map(({ id }) => id).filter((id) => id !== self);
    const responding = () => peers().filter((id) => liveness.responds(id));
    this.broadcaster = new Broadcaster({ clock, random, rpc, peers });
    this.#logWaits = new LogWaits({ clock, watches, failed: context.failed });
    const list: KvService['list'] = (request, context) => timed(lists.list(request, context), hasResult);
    const batch: KvService['batch'] = (requests, context) =>
      runBatch(
        { clock, router: { execute, newBatch: (context) => this.router.newBatch(context) }, shardOf },
        requests,
        context,
      );
    const deletions: DeleteRangeOptions = {
      clock,
      list,
      batch,
      shardOf,
      randomBytes,
      propose: (key, command, context) => this.router.propose(key, command, context),
      isAudited: (key) => audit.mayRecord(key),
      requireLevel: (level, feature) => maps.requireLevel(level, feature),
      reserve: (request, context) => reserve(this.snapshots.options, request, context),
      checkDeletable: (ranges, timeoutMs) => checkDeletable(context, ranges, timeoutMs),
    };
    const logs = { ...deletions, waits: this.#logWaits };
    this.kv = {
      maxReadBytes: setup.readBytes,
      leases: service,
      logs: {
        read: (request, context) => readLog(logs, request, context),
        consumers: (log, context) => new LogLists(logs, log, context).consumers(),
        delete: (request, context) => deleteLog(logs, request, context),
      },
      snapshots: {
        open: (request, context) => this.openSnapshots.open(request, context),
        renew: (id, context) => this.openSnapshots.find(id, 'renew', context),
        release: (id, owner, context) => this.openSnapshots.release(id, owner, context),
      },
      messages: this.broadcaster,
      cursors: new CursorTable(rpc, responding),
      peers: peerQueries(rpc, responding),
      requireLevel: deletions.requireLevel,
      epoch: () => maps.epoch,
      clusterId: () => maps.map?.clusterId ?? setup.clusterId,
      unixMs: () => clusterClock.unixMs(),
      shardOf,
      unreachableShards: () => context.outages.unreachable,
      lockersOf: (names) => context.outages.locks.on(names).map(({ home }) => home),
      openSession: (sessionToken) => openSession(maps, sessionToken),
      execute,
      batch,
      transact: (request, context) =>
        isReadOnly(request) ? timed(readOnly.run(request, context), hasResult) : commit(request, context),
      readKeys: (request, context) => timed(readOnly.readKeys(request, context), (error) => error === null),
      estimateKeys: serveEstimates(context),
      reserve: deletions.reserve,
      checkDeletable: deletions.checkDeletable,
      deleteRange: (range, context) => deleteRange(deletions, range, context),
      deleteListed: (items, context) => deleteListed(deletions, items, context),
      watch: (request, context) => watches.watch(request, context),
      list,
      getIn: (snapshot, key, context) => lists.getIn(snapshot, key, context),
    };
  }

  start(): void {
    this.meter.start();
    this.coordination.expiry.start();
  }

  close(): void {
    this.coordination.close();
    this.#logWaits.close();
    this.broadcaster.close();
    this.router.close();
    this.quotaUsage.close();
    this.openSnapshots.close();
    this.viewHolder.views.releaseAll();
    this.snapshots.close();
    this.meter.close();
  }
}
