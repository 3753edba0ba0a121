/** Makes one resource of a simulated machine slow. */
import type { Resource } from '../../src/kv/cluster/peers/delay-meter.ts';
import type { SimNetwork } from './network.ts';
import type { SimMachine } from './sim-machine.ts';

/** A throttled process runs for this share of each period. */
const CPU_SHARE = 0.1;

/**
 * Adds `delayMs` to each sync, round trip or engine operation, or throttles the CPU with that period. Returns a function
 * that ends the fault. The machine must be running.
 */
export function slowMachine(network: SimNetwork, machine: SimMachine, resource: Resource, delayMs: number): () => void {
  if (resource === 'cpu') return throttle(network, machine, delayMs);
  const { id, log, engines } = machine;
  const set = (ms: number): void => {
    if (resource === 'disk') log!.addedSyncMs = ms;
    else if (resource === 'apply') engines.addedDelayMs = ms;
    else network.interfaceDelayMs.set(id, ms / 2);
  };
  set(delayMs);
  return () => set(0);
}

function throttle({ scheduler }: SimNetwork, { clock }: SimMachine, periodMs: number): () => void {
  let isPausing = false;
  const resume = (): void => {
    if (isPausing && !clock!.asleep) clock!.resume();
    isPausing = false;
  };
  const runPeriod = (): void => {
    // A pause that another fault has begun is left to that fault.
    isPausing = !clock!.paused;
    clock!.pause();
    scheduler.after((1 - CPU_SHARE) * periodMs, resume);
    timer = scheduler.after(periodMs, runPeriod);
  };
  let timer = scheduler.after(0, runPeriod);
  return () => {
    timer.cancel();
    resume();
  };
}
