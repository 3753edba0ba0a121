/** Takes one node away in the two ways that are part of normal operation. The cluster must serve everything meanwhile. */
import { QuorateError } from '../../client/index.ts';
import { sleep } from '../support/sleep.ts';
import { sampleKeys, whenCanStop } from './aim.ts';
import { underLoad } from './load.ts';
import { drawVictims, type FaultContext, type Nemesis } from './nemesis.ts';
import { crash } from './power-cut.ts';

/** After 10 s, the others treat a node as down, and drop what they knew about it. */
const DOWN_MS = 11_000;
const RESTART_MS = 300;

/** Makes one request of each kind that the availability probe, with its single puts, does not cover. */
async function useEveryFeature(context: FaultContext): Promise<void> {
  const { client, prefix, limitMs } = context;
  const [own, options] = [`${prefix}outage/`, { timeoutMs: limitMs }];
  // The hash tags spread the keys over all shards.
  const keys = sampleKeys(context).map((key) => `${own}{${key}}`);
  const lease = await client.grantLease({ ttl: '10m', ...options });
  await Promise.all(keys.map((key) => client.put(key, 'expiring', { ttl: '10m', ...options })));
  const txn = client.txn();
  for (const key of keys) txn.put(key, 'leased', { lease });
  await txn.commit(options);
  await client.renewLease(lease, options);
  await client.listPage({ prefix: own, ...options });
  await client.revokeLease(lease, options);
  await client.withLock(`${own}lock`, () => undefined, { waitMs: limitMs });
}

const LONG: Nemesis = {
  name: 'outage:long',
  description: 'one node stays down until the others have given it up; every kind of request must succeed without it',
  needs: [],
  isAimed: true,
  async inject(context) {
    const { testbed, journal, signal } = context;
    const victim = drawVictims(context, testbed.ids)[0]!;
    if (!(await whenCanStop(context, victim))) return null;
    const beganMs = journal.now();
    const fault = await underLoad(context, () => crash(context, [victim]));
    await sleep(DOWN_MS, signal);
    await useEveryFeature(context).catch((error: unknown) => {
      if (!(error instanceof QuorateError)) throw error;
      journal.stall(`while only ${victim} was down, a request failed: ${error.message}`);
      journal.endEarly('the cluster does not survive the loss of one node, so the run ends now');
    });
    const what = `${fault.what} for ${Math.round((journal.now() - beganMs) / 1000)} s`;
    return { ...fault, what, beganMs, holdMs: 0, isTolerated: true };
  },
};

const RESTART: Nemesis = {
  name: 'outage:restart',
  description: 'SIGTERM of one node, which hands over its leaderships and exits, then its restart',
  needs: [],
  isAimed: true,
  async inject(context) {
    const { testbed, journal } = context;
    const victim = drawVictims(context, testbed.ids)[0]!;
    if (!(await whenCanStop(context, victim))) return null;
    const beganMs = journal.now();
    await underLoad(context, () => testbed.kill(victim, 'SIGTERM'));
    const heal = async (): Promise<void> => testbed.start(victim);
    return { what: `SIGTERM ${victim}`, beganMs, holdMs: RESTART_MS, isTolerated: true, heal };
  },
};

export const OUTAGES: readonly Nemesis[] = [LONG, RESTART];
