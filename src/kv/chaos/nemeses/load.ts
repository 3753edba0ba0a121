/**
 * Puts the cluster under load for the moment of a fault. On loopback a request takes a millisecond, and the clients pause
 * between their requests to leave the nodes some CPU time. A fault at a random moment would so meet hardly any request.
 */
import { bothWays } from '../network/links.ts';
import { sleep } from '../support/sleep.ts';
import type { FaultContext, Nemesis } from './nemesis.ts';

const LINK_DELAY_MS = 30;
const RAMP_UP_MS = { min: 250, max: 500 } as const;
/** The clients also send into the fault, to the nodes that have not noticed it yet. */
const AFTERWARDS_MS = 200;

/** Delays every link, if the network can do that. A delay keeps requests in flight for longer, and costs no CPU time. */
export async function delayLinks({ testbed }: FaultContext, delayMs: number): Promise<void> {
  if (testbed.links.shapes) await testbed.links.set(bothWays(testbed.ids, testbed.ids), { delayMs });
}

/** Calls `strike` while every client has a request in flight. The links stay slow, which stretches an election too. */
export async function underLoad<T>(context: FaultContext, strike: () => Promise<T>): Promise<T> {
  const rampUpMs = context.random.between(RAMP_UP_MS.min, RAMP_UP_MS.max);
  await delayLinks(context, LINK_DELAY_MS);
  context.pace.rush(rampUpMs + AFTERWARDS_MS);
  await sleep(rampUpMs);
  return strike();
}

/** Returns a nemesis that injects the same fault under load. The fault must take effect without waiting for anything. */
export const loaded = (nemesis: Nemesis): Nemesis => ({
  ...nemesis,
  inject: (context) =>
    underLoad(context, async () => {
      const beganMs = context.journal.now();
      const fault = await nemesis.inject(context);
      return fault && { beganMs, ...fault };
    }),
});
