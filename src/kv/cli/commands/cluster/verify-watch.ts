/** `quorate verify --watch`: a progress bar on a terminal, otherwise one line per state change. */
import type { QuorateClient, VerifyShardView, VerifyView } from '../../../client/index.ts';
import { CliError } from '../../common/errors.ts';
import { info } from '../../common/output.ts';
import { poll } from '../../common/poll.ts';
import { byteText, durationText } from '../../render/format.ts';
import { progressLine } from '../../render/progress-line.ts';

const PERCENT = 100;

/** Returns a fraction from 0 to 1. */
function shardProgress({ state, replicas }: VerifyShardView): number {
  if (state === 'done') return 1;
  const bytes = replicas.reduce((sum, replica) => sum + (replica.bytes ?? 0), 0);
  const read = replicas.reduce((sum, replica) => sum + replica.read_bytes, 0);
  return bytes === 0 ? 0 : Math.min(0.99, read / bytes);
}

function totalProgress({ shards }: VerifyView): number {
  return shards.length === 0 ? 0 : shards.reduce((sum, shard) => sum + shardProgress(shard), 0) / shards.length;
}

function progressText(view: VerifyView, elapsedMs: number): string {
  const { shards, plan } = view;
  const share = totalProgress(view);
  const read = shards
    .flatMap(({ replicas }) => replicas)
    .reduce((sum, { read_bytes: readBytes }) => sum + readBytes, 0);
  const busy = shards
    .filter(({ state }) => state !== 'waiting' && state !== 'done')
    .map(({ id, state }) => `${id} ${state}`);
  const eta = share > 0.01 && share < 1 ? `, ETA ${durationText((elapsedMs * (1 - share)) / share)}` : '';
  const receipts =
    plan === null || plan.checked === plan.receipts ? '' : `${plan.checked} of ${plan.receipts} receipts, `;
  return `${receipts}${[`${Math.floor(share * PERCENT)} %`, `${byteText(read)} read`, ...busy].join(', ')}${eta}`;
}

class StateChangeLog {
  readonly #states = new Map<string, string>();

  show({ shards }: VerifyView): void {
    for (const { id, state, differences } of shards) {
      if (state === 'waiting' || this.#states.get(id) === state) continue;
      this.#states.set(id, state);
      info(`${id} ${state}${state === 'done' ? `: ${differences.length} differences` : ''}`);
    }
  }
}

/** Resolves when the verification is done, failed or cancelled. */
export async function watchVerification(client: QuorateClient, started: VerifyView): Promise<VerifyView> {
  const line = await progressLine(PERCENT);
  const lines = process.stderr.isTTY === true ? null : new StateChangeLog();
  const startedMs = performance.now();
  return poll({
    initial: started,
    fetch: async () => {
      const view = await client.admin.verification(started.id);
      if (view === null) {
        throw new CliError(`verification ${started.id} was lost with its coordinator node; run it again`);
      }
      return view;
    },
    isDone: ({ state }) => state !== 'running',
    onUpdate: (view) => {
      line.show(progressText(view, performance.now() - startedMs), Math.floor(totalProgress(view) * PERCENT));
      lines?.show(view);
    },
  }).finally(() => line.end());
}
