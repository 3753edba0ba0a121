/** A feature level that no release has, with which tests exercise upgrades. */
import { NEWEST_LEVEL } from '../../src/shardctrl/index.ts';

export const TEST_LEVEL = NEWEST_LEVEL + 1;

/** Makes a shard or controller command require the test level. Returns a function that undoes this. */
export function gateAtTestLevel(definition: { readonly level?: unknown }): () => void {
  const { level } = definition;
  Object.assign(definition, { level: TEST_LEVEL });
  return () => void Object.assign(definition, { level });
}
