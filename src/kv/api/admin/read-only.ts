/** Routes through which `quorate mirror` makes its prefix read-only at the destination, and writable again. */
import * as z from 'zod';
import { checkpointKey } from '../data/mirror-keys.ts';
import { MAX_KEY_BYTES } from '../limits/cluster-limits.ts';
import type { Routes } from './route.ts';
import { component, type Infer, integerIn } from './schemas.ts';

const prefix = z.base64().describe('In base64');

const readOnlyPrefixes = component('ReadOnlyPrefixes', {
  supported: z.boolean().describe('False below feature level 6'),
  epoch: z.int().describe('Changes with the list'),
  prefixes: z.array(
    component('ReadOnlyPrefix', {
      prefix,
      id: z.string().describe('Stays the same for as long as the prefix is read-only'),
    }),
  ),
});

export const readOnlyRoutes = {
  readOnlyPrefixes: {
    method: 'GET',
    path: '/v1/read-only-prefixes',
    summary: 'List the prefixes that only their mirrors may write, if the token may read their checkpoints',
    permission: 'keys',
    response: readOnlyPrefixes,
  },
  setReadOnly: {
    method: 'PUT',
    path: '/v1/read-only-prefixes',
    summary: "Make a mirror's prefix read-only or writable on all shards; needs write access to it and its checkpoint",
    permission: 'keys',
    audit: 'body',
    body: z.strictObject({
      prefix: prefix.refine(
        (text) => checkpointKey(Buffer.from(text, 'base64')).length <= MAX_KEY_BYTES,
        'is too long for a mirror',
      ),
      read_only: z.boolean(),
      if_epoch: integerIn(0).describe('The `epoch` of the list that the caller has read'),
    }),
    response: readOnlyPrefixes,
    errors: { 409: 'The prefix overlaps another, or the feature level is too low', 412: 'The list has changed' },
  },
} as const satisfies Routes;

export type ReadOnlyPrefixesView = Infer<typeof readOnlyPrefixes>;
