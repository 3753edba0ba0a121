/** Wires the shard-level services: migration, membership changes, verification, backups and background maintenance. */

import type { GroupId } from '../../raft/index.ts';
import { serveMembers } from '../cluster/membership/members-service.ts';
import { shardMethods } from '../cluster/replica/shard-methods.ts';
import { expiryTask, filterTask } from '../cluster/tasks/expiry-task.ts';
import { initialSlotsTask } from '../cluster/tasks/initial-slots-task.ts';
import { levelTask } from '../cluster/tasks/level-task.ts';
import { quotaTask } from '../cluster/tasks/quota-task.ts';
import { readOnlyTask } from '../cluster/tasks/read-only-task.ts';
import { ShardMaintenance } from '../cluster/tasks/shard-maintenance.ts';
import { BackupSource } from '../maintenance/backup/backup-source.ts';
import { ScanService } from '../maintenance/verify/scan-service.ts';
import { pageImporter } from '../reshard/migration/destination.ts';
import { forgetTask } from '../reshard/migration/forget-task.ts';
import { LocalShards } from '../reshard/migration/local-shards.ts';
import { OrphanedMoves } from '../reshard/migration/orphaned-moves.ts';
import { OwnershipHints } from '../reshard/migration/ownership-hints.ts';
import { ShardPortAdapter } from '../reshard/migration/shard-port-adapter.ts';
import { serveShardQueries } from '../reshard/migration/shard-queries.ts';
import { MigrationSource } from '../reshard/migration/source.ts';
import type { KeyServices } from './key-services.ts';
import type { NodeContext } from './node-context.ts';
import type { WatchServices } from './watch-services.ts';

export class ShardServices {
  readonly port: ShardPortAdapter;
  /** Aborts the long reads that keep the shard's deleted data on disk. */
  readonly releaseSnapshots: (shard: GroupId) => void;
  /** True while a backup or a snapshot holds a view of the local replica. */
  readonly isPinned: (shard: GroupId) => boolean;
  readonly #backups: BackupSource;
  readonly #scans: ScanService;
  readonly #maintenance: ShardMaintenance;

  /** @param blocksWork whether an open snapshot of the shard's engine would block other work */
  constructor(
    context: NodeContext,
    watches: WatchServices,
    keys: KeyServices,
    blocksWork: (shard: GroupId) => boolean,
  ) {
    const { clock, host, rpc, maps, controller, shardClient, diskGuard, proposalClockOf, failed } = context;
    const onSlotsChanged = (): void => keys.router.wake();
    const shards = new LocalShards({ clock, host, proposalClockOf, onSlotsChanged });
    const hints = new OwnershipHints({ rpc, maps, onSlotsChanged });
    const orphans = new OrphanedMoves({ clock, maps, shards, shardClient, hints, failed });
    const source = new MigrationSource({ ...context, shards, hints, orphans });
    const tasks = [
      levelTask(maps),
      readOnlyTask(maps),
      initialSlotsTask(maps, controller),
      forgetTask(context.throttle),
      expiryTask,
      filterTask(context.throttle),
      quotaTask(context),
      watches.retention.trimTask,
      orphans.adoptionTask,
      keys.transactions.recovery,
      ...keys.coordination.expiry.tasks,
    ];
    this.#maintenance = new ShardMaintenance({ clock, host, proposalClockOf, tasks, failed });
    this.#scans = new ScanService({ ...context, blocksWork });
    this.#backups = new BackupSource({ ...context, shards });
    this.releaseSnapshots = (shard) => {
      this.#backups.views.releaseAll(shard);
      this.#scans.abortForReclaim(shard);
      watches.views.releaseAll(shard);
      keys.viewHolder.yieldShard(shard);
    };
    this.isPinned = (shard) => this.#backups.views.isPinned(shard) || keys.viewHolder.views.isPinned(shard);
    this.port = new ShardPortAdapter({ clock, host, rpc, maps, shardClient, diskGuard, isDown: context.isDown });

    rpc.serve(shardMethods.slotCommand, ({ shard, command }) => shards.slotCommand(shard, command));
    rpc.serve(shardMethods.copy, (request) => source.copy(request));
    rpc.serve(shardMethods.cutOver, (request) =>
      context.heldWrites.beforeCutover().then(() => source.cutOver(request)),
    );
    rpc.serve(shardMethods.page, pageImporter({ ...context, shards, onSlotsChanged }));
    serveShardQueries(rpc, shards);
    serveMembers({ host, clock, rpc });
  }

  /** Stops a scheduled verification's scan if it blocks other work. */
  yieldScheduledScan(): void {
    this.#scans.yieldIfBlocking();
  }

  start(): void {
    this.#maintenance.start();
  }

  close(): void {
    this.#backups.views.releaseAll();
    this.#scans.close();
    this.#maintenance.close();
  }
}
