import { describe, expect, it } from 'vitest';
import { SimScheduler } from '../../../support/clock.js';
import { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';
import { IsolatedCandidate } from './isolated-candidate.js';

const view = (node: string, group = 1): ReplicaView => ({ node, group }) as ReplicaView;

function setup() {
  const scheduler = new SimScheduler();
  const log: string[] = [];
  const nodes = ['n1', 'n2', 'n3'].map((id) => {
    const clock = { pause: () => log.push(`${id} pauses`), resume: () => log.push(`${id} resumes`) };
    return { id, clock } as unknown as SimNode;
  });
  const isolatedCandidate = new IsolatedCandidate({
    scheduler,
    nodes,
    random: new SimRandom(1),
    trace: new Trace(scheduler, false),
    leaders: () => [view('n1')],
    network: {
      heal: () => log.push('heals'),
      isolate: (node, all) => {
        const others = all.flatMap(({ id }) => (id === node ? [] : [id]));
        log.push(`splits ${node} from ${others}`);
      },
    },
  });
  return { scheduler, log, isolatedCandidate };
}

describe('IsolatedCandidate', () => {
  it('isolates the candidate as it resumes the leader, and heals later', async () => {
    const { scheduler, log, isolatedCandidate } = setup();
    isolatedCandidate.begin();
    for (const other of [view('n2', 2), view('n1')]) isolatedCandidate.campaigns(other);
    expect(log).toEqual(['n1 pauses']);
    isolatedCandidate.campaigns(view('n3'));
    expect(log.splice(0)).toEqual(['n1 pauses', 'heals', 'splits n3 from n1,n2', 'n1 resumes']);
    isolatedCandidate.campaigns(view('n2'));
    await scheduler.runFor(10_000);
    expect(log).toEqual(['heals']);
  });

  it('resumes the leader if no candidate appears', async () => {
    const { scheduler, log, isolatedCandidate } = setup();
    isolatedCandidate.begin();
    isolatedCandidate.begin();
    await scheduler.runFor(10_000);
    expect(log).toEqual(['n1 pauses', 'n1 resumes']);
  });
});
