/** The replica's side of a backup: pauses a shard, pins its state and serves pages of it. */
import type { GroupId, Replica, ThrottledJob } from '../../../raft/index.ts';
import { SlotState } from '../../../shardctrl/index.ts';
import { encodeFrame } from '../../api/format/page-frame.ts';
import type { Components } from '../../cluster/components.ts';
import type { LeaderResponse } from '../../cluster/map/leader-call.ts';
import { PinnedViews } from '../../cluster/replica/pinned-views.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import type { RequestOf } from '../../cluster/rpc/typed-rpc.ts';
import { delay } from '../../cluster/rpc/waiting.ts';
import type { LocalShards } from '../../reshard/migration/local-shards.ts';
import type { BackupPage, BackupView } from '../../storage/store/index.ts';
import { backupMethods, type Sample } from './backup-methods.ts';

const VIEW_LIMITS = { maxViews: 1_024, lifetimeMs: Number.POSITIVE_INFINITY };
const DRAIN_POLL_MS = 1;
const POINT_STEP = { rows: 256, bytes: 512 * 1024 };

interface BackupSourceOptions extends Components<'clock' | 'host' | 'rpc' | 'throttle'> {
  readonly shards: LocalShards;
}

type Request<Name extends keyof typeof backupMethods> = RequestOf<(typeof backupMethods)[Name]>;

const viewId = (id: string, shard: GroupId): string => `${id}/${shard}`;

export class BackupSource {
  readonly views: PinnedViews<BackupView>;
  readonly #options: BackupSourceOptions;
  /** Has only the views that passed `select`. */
  readonly #jobs = new WeakMap<BackupView, ThrottledJob>();

  constructor(options: BackupSourceOptions) {
    const { clock, host, rpc } = options;
    this.#options = options;
    this.views = new PinnedViews({
      clock,
      host,
      ...VIEW_LIMITS,
      open: async (machine, { applied }) => machine.openBackupView(applied),
    });
    rpc.serve(backupMethods.pause, (request) => this.#pause(request));
    rpc.serve(backupMethods.confirm, (request) => this.#confirm(request));
    rpc.serve(backupMethods.select, (request) =>
      this.views.read(viewId(request.id, request.shard), (view) => this.#select(view, request)),
    );
    rpc.serve(backupMethods.page, ({ id, shard, cursor, only }) =>
      only
        ? this.#pointPage(viewId(id, shard), (view) => view.page(cursor, POINT_STEP, only))
        : this.views.read(viewId(id, shard), (view) => this.#page(view, cursor)),
    );
    rpc.serve(backupMethods.lookUp, ({ id, shard, keys }) =>
      this.#pointPage(viewId(id, shard), (view) => view.lookUp(keys, POINT_STEP)),
    );
    rpc.serve(backupMethods.lease, ({ kind, id }) => {
      for (const shard of host.groups()) {
        if (kind === 'release') host.get(shard)?.resumeProposals(id);
        this.views[kind](viewId(id, shard));
      }
      return null;
    });
  }

  async #pause({ id, shard, maxPauseMs }: Request<'pause'>): Promise<LeaderResponse<Sample>> {
    const { clock, rpc, shards } = this.#options;
    const replica = shards.leader(shard);
    if (replica === null) return shards.redirect(shard);
    if (maxPauseMs > 0) replica.pauseProposals(id, maxPauseMs);
    const deadline = new Deadline(clock, maxPauseMs);
    while (replica.applied < replica.lastIndex && !deadline.isExpired()) await delay(clock, DRAIN_POLL_MS);
    const sample = { node: rpc.self, ...sampleOf(replica) };
    const view = await this.views.pin(viewId(id, shard), replica);
    if (view !== null) return { ok: true, value: sample };
    replica.resumeProposals(id);
    return shards.redirect(shard);
  }

  /** The cut's consistency rests on this check alone. The pause only makes it likely to succeed. */
  async #confirm({ id, shard, index }: Request<'confirm'>): Promise<boolean> {
    const { host, shards } = this.#options;
    const replica = host.get(shard);
    if (replica === undefined) return false;
    const { term } = replica;
    const isUnchanged = replica.isLeader && replica.lastIndex === index;
    replica.resumeProposals(id);
    // A deposed leader's log stays unchanged while its successor commits.
    return isUnchanged && (await shards.readBarrier(replica)) && replica.term === term;
  }

  async #select(view: BackupView, { index, slots, commits }: Request<'select'>) {
    // A late duplicate of `pause` may have taken the place of a lost view.
    if (view.index !== index) return null;
    const { revision, clockMs, keys, bytes, digest } = await view.select(slots, commits);
    this.#jobs.set(view, this.#options.throttle.start('backup'));
    return { revision, clockMs, keys, bytes, digest };
  }

  async #page(view: BackupView, cursor: Buffer): Promise<Buffer | null> {
    const job = this.#jobs.get(view);
    if (job === undefined) return null;
    const page = await view.page(cursor, job.step);
    const frame = encodeFrame(page);
    await job.pace({ rows: page.rowsRead, bytes: frame.length });
    return frame;
  }

  /** A restore point must keep up with the writes, so its pages do not wait. Other background work slows down instead. */
  #pointPage(id: string, read: (view: BackupView) => Promise<BackupPage>): Promise<Buffer | null> {
    return this.views.read(id, async (view) => {
      if (!this.#jobs.has(view)) return null;
      const page = await read(view);
      const frame = encodeFrame(page);
      this.#options.throttle.charge('backup', { rows: page.rowsRead, bytes: frame.length });
      return frame;
    });
  }
}

function sampleOf(replica: Replica): Omit<Sample, 'node'> {
  const machine = kvMachineOf(replica);
  return {
    shard: replica.group,
    index: replica.applied,
    served: machine.servedSlots(),
    frozen: machine.slotsInState(SlotState.Frozen),
    handoffs: [...machine.handoffs],
    homes: [...new Set(machine.txns.allPrepared().map(({ id }) => id.home))],
    decisions: machine.txns.allRecords().flatMap(({ decision }) => decision ?? []),
  };
}
