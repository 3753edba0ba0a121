/**
 * Kills a node while it coordinates commits across shards. The shards must then finish each commit among themselves,
 * either on all of them or on none.
 */
import { bothWays } from '../network/links.js';
import { sleep } from '../support/sleep.js';
import { kill } from './kill.js';
import { drawVictims, type Nemesis } from './nemesis.js';

const CLIENTS = 12;
/** On slow links, the coordinator's last messages are still on their way when it dies, and are lost with it. */
const LINK_DELAY_MS = 40;
const RAMP_UP_MS = { min: 100, max: 400 } as const;
const ACKNOWLEDGEMENT_LIMIT_MS = 3_000;
const HOLD_MS = 1_500;

const nemesis = (variant: string, moment: string, isAtAcknowledgement: boolean): Nemesis => ({
  name: `coordinator:${variant}`,
  description: `kill the coordinator of commits across shards ${moment}`,
  needs: [],
  isAimed: true,
  workload: 'retries',
  async inject(context) {
    const { testbed, monitor, journal, random, requests } = context;
    if (monitor.shards.length < 2) return null;
    const victim = drawVictims(context, testbed.ids)[0]!;
    if (testbed.links.shapes) await testbed.links.set(bothWays([victim], testbed.ids), { delayMs: LINK_DELAY_MS });
    let isAlive = true;
    let onAcknowledged = (): void => undefined;
    const clients = Array.from({ length: CLIENTS }, async () => {
      // The clients start at different times, so that their commits are in different steps.
      while (await sleep(random.between(0, 2 * LINK_DELAY_MS)).then(() => isAlive))
        if (await requests.commit(testbed.endpointOf(victim))) onAcknowledged();
    });
    await sleep(random.between(RAMP_UP_MS.min, RAMP_UP_MS.max));
    const acknowledged = new Promise<boolean>((resolve) => {
      onAcknowledged = () => resolve(true);
    });
    // Without an acknowledgement, the node is not coordinating anything.
    const isAimed = await Promise.race([acknowledged, sleep(ACKNOWLEDGEMENT_LIMIT_MS)]);
    if (isAimed && !isAtAcknowledgement) await sleep(random.between(0, 8 * LINK_DELAY_MS));
    isAlive = false;
    const beganMs = journal.now();
    const fault = isAimed ? await kill(testbed, [victim]) : null;
    await Promise.all([testbed.links.heal(), ...clients]);
    return fault && { ...fault, what: `${fault.what}, the coordinator, ${moment}`, beganMs, holdMs: HOLD_MS };
  },
});

export const COORDINATORS: readonly Nemesis[] = [
  nemesis('preparing', 'while several commits are in flight', false),
  nemesis('decided', 'after it has acknowledged a commit, and before the other shards apply it', true),
];
