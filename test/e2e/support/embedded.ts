/** `quorate/embedded`, which runs only from the build, with the types of its source. */

import { createRequire } from 'node:module';
import type * as Embedded from '../../../src/kv/node/embedded/index.ts';

export const { startCluster }: typeof Embedded = createRequire(import.meta.url)('quorate/embedded');
