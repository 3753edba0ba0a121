/** Tests that unsupported nemeses are reported as skipped. */
import { describe, expect, it } from 'vitest';
import { NEMESES, nemesesNamed } from './nemeses/registry.js';
import { type Machine, planRun } from './run-plan.js';

const PLAIN: Machine = { isolated: false, netem: false, faketime: null };
const ROOT: Machine = { isolated: true, netem: false, faketime: '/lib/libfaketime.so.1' };

const LANES = { reshard: false, members: false, endpoints: [] };

const requested = (network: 'auto' | 'proxy' | 'namespaces', ...names: readonly string[]) => ({
  network,
  ...LANES,
  nemeses: names.flatMap((name) => nemesesNamed(name) ?? []),
});

describe('planRun', () => {
  it('skips unsupported nemeses with a reason', () => {
    const checked = planRun({ ...LANES, network: 'auto', reshard: true, nemeses: NEMESES }, PLAIN);
    expect(checked.ok && checked.plan.network).toBe('proxy');
    expect(checked.ok && checked.plan.skipped).toEqual([
      'disk-full: a small disk can only be mounted as root on Linux',
      'clock: libfaketime is not installed (or set QUORATE_CHAOS_FAKETIME)',
    ]);
  });

  it('prefers namespaces unless netem is needed and missing', () => {
    const networkOf = (machine: Machine, ...names: readonly string[]) => {
      const checked = planRun(requested('auto', ...names), machine);
      return checked.ok && checked.plan.network;
    };
    expect(networkOf(ROOT, 'partition')).toBe('namespaces');
    expect(networkOf(ROOT, 'partition', 'slow')).toBe('proxy');
    expect(networkOf({ ...ROOT, netem: true }, 'partition', 'slow')).toBe('namespaces');
  });

  it('replaces nodes only in a local cluster', () => {
    const options = { ...requested('auto'), members: true };
    expect(planRun(options, PLAIN)).toMatchObject({ ok: true, plan: { replacesNodes: true, skipped: [] } });
    expect(planRun({ ...options, endpoints: ['http://127.0.0.1:7001'] }, PLAIN)).toMatchObject({
      ok: true,
      plan: {
        replacesNodes: false,
        skipped: [expect.stringContaining('members: an external cluster gets leader transfers only')],
      },
    });
    expect(planRun(requested('auto', 'kill'), PLAIN)).toMatchObject({ ok: true, plan: { replacesNodes: false } });
  });

  it('fails if nothing requested is supported', () => {
    expect(planRun(requested('auto', 'clock'), PLAIN)).toEqual({
      ok: false,
      message: expect.stringContaining('not supported on this machine: clock: libfaketime is not installed'),
    });
    expect(planRun({ ...requested('auto', 'clock'), members: true }, PLAIN)).toMatchObject({ ok: true });
    expect(planRun(requested('namespaces', 'kill'), PLAIN)).toMatchObject({ ok: false });
    expect(planRun(requested('namespaces', 'slow'), ROOT)).toMatchObject({ ok: false });
  });
});
