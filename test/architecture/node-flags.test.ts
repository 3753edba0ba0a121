/** The Dockerfile and the operations guide repeat the runtime flags, because they cannot import them. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { NODE_FLAGS } from '../../src/kv/cli/node/runtime-flags.js';

it.each(['deploy/Dockerfile', 'docs/operations.md'])(
  '%s starts a node with the flags that quorate dev gives it',
  (file) => {
    const text = readFileSync(new URL(`../../${file}`, import.meta.url), 'utf8');
    expect(text.replaceAll('", "', ' ')).toContain(`node ${NODE_FLAGS.join(' ')} dist/kv/cli/main.js`);
  },
);
