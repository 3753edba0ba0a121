/** The image and the README cannot import how a node is to be started: they spell it out. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { NODE_FLAGS } from '../../src/kv/cli/node/runtime-flags.js';

it.each(['deploy/Dockerfile', 'README.md'])('%s starts a node with the flags that quorate dev gives it', (file) => {
  const text = readFileSync(new URL(`../../${file}`, import.meta.url), 'utf8');
  expect(text.replaceAll('", "', ' ')).toContain(`node ${NODE_FLAGS.join(' ')} dist/kv/cli/main.js`);
});
