/** Checks that the client can be used without loading server code. */
import { build } from 'esbuild';
import { expect, it } from 'vitest';

it('loads no server module and no native addon', async () => {
  const { metafile } = await build({
    entryPoints: ['src/kv/client/index.ts'],
    bundle: true,
    platform: 'node',
    packages: 'external',
    metafile: true,
    write: false,
  });
  const allowed =
    /^(src\/mutex\.ts$|src\/kv\/client\/|src\/shardctrl\/model\/(slots|slot-ranges)\.ts$|src\/kv\/api\/(\w+\/)?(counter|errors|expiry-time|duration|cluster-limits|cursor-cluster|key-range|leases|log-keys|op-traits|session-token|signal|snapshots|url|word)\.ts$|node:|@opentelemetry\/api$|axios$|eventsource-parser$)/;
  const packages = Object.values(metafile.outputs).flatMap(({ imports }) => imports.map(({ path }) => path));
  expect([...Object.keys(metafile.inputs), ...packages].filter((path) => !allowed.test(path))).toEqual([]);
});
