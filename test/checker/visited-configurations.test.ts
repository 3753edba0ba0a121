/** Tests the search cache. */
import { describe, expect, it } from 'vitest';
import { VisitedConfigurations } from '../../src/kv/chaos/checker/visited-configurations.ts';

describe('VisitedConfigurations', () => {
  it('identifies a configuration by placed operations and state', () => {
    const visited = new VisitedConfigurations();
    expect(visited.add('1', 'a', 0, [])).toBe(true);
    expect(visited.add('1', 'a', 0, [])).toBe(false);
    expect(visited.add('2', 'a', 0, [])).toBe(true);
    expect(visited.add('1', 'b', 0, [])).toBe(true);
  });

  it('revisits a configuration only at lower cost or with fewer open operations used', () => {
    const visited = new VisitedConfigurations();
    expect(visited.add('1', 'a', 7, [1, 1])).toBe(true);
    expect(visited.add('1', 'a', 6, [1, 1])).toBe(true);
    expect(visited.add('1', 'a', 7, [0, 1])).toBe(true);
    expect(visited.add('1', 'a', 8, [0, 1])).toBe(false);
    expect(visited.add('1', 'a', 6, [2, 1])).toBe(false);
    expect(visited.add('1', 'a', 5, [2, 0])).toBe(true);
  });
});
