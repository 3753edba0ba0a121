import { expect, it, onTestFinished, vi } from 'vitest';
import { createStdoutLogger } from '../../../src/kv/telemetry/stdout-logger.ts';

it('starts no timer while its output works, so that it does not wake an idle node', () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  createStdoutLogger('n1', 'info');
  expect(vi.getTimerCount()).toBe(0);
});
