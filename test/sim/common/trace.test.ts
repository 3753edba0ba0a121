import { describe, expect, it } from 'vitest';
import { SimScheduler } from '../../support/clock.ts';
import { Trace } from './trace.ts';

describe('Trace', () => {
  it('rejects lines that contain the checkout path', () => {
    const trace = new Trace(new SimScheduler(), true);
    trace.add('n1', 'error replica is damaged');
    expect(() => trace.add('n1', `error ${JSON.stringify({ stack: new Error('damaged').stack })}`)).toThrow(
      'trace line contains the checkout path',
    );
    expect(trace.lines).toEqual(['0.000 n1 error replica is damaged']);
  });
});
