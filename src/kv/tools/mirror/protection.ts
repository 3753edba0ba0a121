/** Reads and changes which prefixes of a destination are read-only for everyone but their mirrors. */
import type { ReadOnlyPrefixesView } from '../../api/index.ts';
import { hasCode } from '../../client/errors.ts';
import type { QuorateClient } from '../../client/index.ts';

const UNSUPPORTED: ReadOnlyPrefixesView = { supported: false, epoch: 0, prefixes: [] };

export const readProtections = (destination: QuorateClient): Promise<ReadOnlyPrefixesView> =>
  destination.admin.request('GET /v1/read-only-prefixes', {}).catch((error: unknown) => {
    // The nodes of release 0.7.0 lack the route.
    if (hasCode(error, 'not_found')) return UNSUPPORTED;
    throw error;
  });

/** Returns the id of the prefix's protection, or null if clients can write the prefix. */
export const protectionOf = ({ prefixes }: ReadOnlyPrefixesView, prefix: Buffer): string | null =>
  prefixes.find((each) => each.prefix === prefix.toString('base64'))?.id ?? null;

/**
 * Resolves to the new list once all shards enforce it, or to null if the list has changed since it was `seen`.
 * The caller must have checked the mirror's checkpoint after it has read `seen`.
 */
export const changeProtection = (
  destination: QuorateClient,
  prefix: Buffer,
  isReadOnly: boolean,
  seen: ReadOnlyPrefixesView,
): Promise<ReadOnlyPrefixesView | null> =>
  destination.admin
    .request('PUT /v1/read-only-prefixes', {
      prefix: prefix.toString('base64'),
      read_only: isReadOnly,
      if_epoch: seen.epoch,
    })
    .catch((error: unknown) => {
      if (hasCode(error, 'precondition_failed')) return null;
      throw error;
    });
