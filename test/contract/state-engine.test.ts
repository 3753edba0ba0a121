/** Runs the state engine contract against LevelDB and the simulated engine. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { openLevelEngines } from '../../src/kv/storage/engine/index.ts';
import type { Clock } from '../../src/raft/index.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import { corruptBlock } from '../kv/storage/engine/level-image.ts';
import { systemClock } from '../raft/transport/system-clock.ts';
import { SimEngines } from '../support/engine/sim-engine.ts';
import { type StateEnginesHarness, stateEngineContract } from './state-engine.contract.ts';

stateEngineContract('LevelDB', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quorate-engine-'));
  return {
    engines: await openLevelEngines({ directory }),
    restart: () => openLevelEngines({ directory }),
    corrupt: async (name) => corruptBlock(join(directory, name)),
    cleanup: () => rm(directory, { recursive: true }),
  };
});

const simulated = (engines: SimEngines): StateEnginesHarness => ({
  engines,
  restart: async () => engines,
  corrupt: async (name) => {
    engines.corruptBlock(name, new SeededRandom('spoil'));
  },
  cleanup: async () => undefined,
});

stateEngineContract('simulator, no clock', async () => {
  const engines = new SimEngines();
  return simulated(engines);
});

/** Counts a millisecond as one event loop iteration, so that operations interleave without real delays. */
const clock: Clock = {
  ...systemClock,
  after: (delayMs, run) => {
    let left = delayMs;
    let immediate = setImmediate(function step() {
      if (left-- > 0) immediate = setImmediate(step);
      else run();
    });
    return { cancel: () => clearImmediate(immediate) };
  },
};

stateEngineContract('simulator, delayed by a clock', async () => {
  let turn = 0;
  const engines = new SimEngines({ clock, delayMs: () => turn++ % 3 });
  return simulated(engines);
});
