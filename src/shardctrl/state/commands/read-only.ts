/** The command that changes which prefixes only their mirrors may write. See docs/design/mirror.md. */

import * as z from 'zod';
import { LEVEL_6 } from '../../model/feature-level.ts';
import { MAX_READ_ONLY_PREFIXES, NO_READ_ONLY } from '../../model/read-only.ts';
import { defineCommand, field } from './define.ts';

/**
 * `ifEpoch` is the epoch of the list that the sender has seen. It is ignored if the prefix is already as requested, so
 * that a request can be repeated. A removal changes the epoch even if the prefix was not listed, so that a mirror's
 * delayed request cannot make a promoted destination read-only.
 */
export const setReadOnly = defineCommand(
  'set_read_only',
  { hex: z.hex(), isReadOnly: z.boolean(), ifEpoch: field.count },
  (state, { hex, isReadOnly, ifEpoch }) => {
    const map = state.requireMap();
    const list = map.readOnly ?? NO_READ_ONLY;
    const epoch = map.epoch + 1;
    const prefixes = list.prefixes.filter((other) => other.hex !== hex);
    const isListed = prefixes.length < list.prefixes.length;
    if (isListed !== isReadOnly && list.epoch !== ifEpoch)
      return { kind: 'layout_changed', detail: 'the read-only prefixes have changed' };
    if (isReadOnly) {
      if (isListed) return { kind: 'ok' };
      if (prefixes.some((other) => other.hex.startsWith(hex) || hex.startsWith(other.hex))) {
        const detail = "the prefix overlaps that of another mirror; end that mirror with 'quorate mirror promote'";
        return { kind: 'change_conflict', detail };
      }
      if (prefixes.length >= MAX_READ_ONLY_PREFIXES)
        return { kind: 'change_conflict', detail: `a destination has at most ${MAX_READ_ONLY_PREFIXES} mirrors` };
      prefixes.push({ hex, sinceEpoch: epoch });
    }
    state.changeMap({ kind: 'read_only', list: { epoch, prefixes } });
    return { kind: 'ok' };
  },
  { level: LEVEL_6 },
);
