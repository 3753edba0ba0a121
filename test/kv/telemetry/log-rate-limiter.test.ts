import { describe, expect, it } from 'vitest';
import { LogRateLimiter } from '../../../src/kv/telemetry/log-rate-limiter.ts';
import type { TransportEvent } from '../../../src/raft/index.ts';

const event = (over: Partial<TransportEvent> = {}): TransportEvent => ({
  name: 'inbound_refused',
  node: 'n3',
  remote: '127.0.0.1:4000',
  reason: 'wrong_incarnation',
  ...over,
});

describe('LogRateLimiter', () => {
  it('allows each event once a minute, regardless of port', () => {
    let nowMs = 0;
    const limiter = new LogRateLimiter(() => nowMs);
    expect(limiter.allow(event())).toBe(true);
    nowMs = 59_999;
    expect(limiter.allow(event({ remote: '127.0.0.1:4001' }))).toBe(false);
    expect(limiter.allow(event({ node: 'n2' }))).toBe(true);
    expect(limiter.allow(event({ reason: 'wrong_cluster' }))).toBe(true);
    expect(limiter.allow(event({ name: 'outbound_refused' }))).toBe(true);
    nowMs = 60_000;
    expect(limiter.allow(event())).toBe(true);
    expect(limiter.allow(event())).toBe(false);
  });

  it('bounds the number of tracked events', () => {
    const limiter = new LogRateLimiter(() => 0);
    for (let i = 0; i < 2_000; i++) expect(limiter.allow(event({ reason: `${i}` }))).toBe(true);
    expect(limiter.allow(event({ reason: '0' }))).toBe(true);
    expect(limiter.allow(event({ reason: '1999' }))).toBe(false);
  });
});
