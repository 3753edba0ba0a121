/** Renders a list page as JSON. A page ends early at 4 MiB, so only a missing `cursor` marks the end of the list. */
import type { ListOutcome } from '../../../api/index.js';
import { boundBefore } from '../../../api/key-range.js';
import { type HttpResponse, jsonResponse, problemResponse } from '../server/response.js';
import { keyMembers, recordMembers } from './key-text.js';
import { encodeCursor } from './list-cursor.js';
import type { ListHead } from './list-request.js';

const PAGE_BYTES_MAX = 4 * 1_048_576;

export function renderListOutcome(head: ListHead, outcome: ListOutcome, epoch: number): HttpResponse {
  if (outcome.kind === 'failed') return problemResponse(outcome.error, epoch);
  const { keysOnly = false, reverse = false } = head.request ?? {};
  const cursorAt = (next: Buffer | null): string =>
    next === null ? '' : `,"cursor":"${encodeCursor(head.bounds, next, reverse)}"`;
  if (head.countOnly) return jsonResponse(200, `{"count":${outcome.items.length}${cursorAt(outcome.next)}}`, epoch);
  let next = outcome.next;
  let bytes = 0;
  const items: string[] = [];
  for (const item of outcome.items) {
    bytes += item.key.length + (keysOnly ? 0 : item.value.length);
    // Always include the first item, so that paging makes progress.
    if (bytes > PAGE_BYTES_MAX && items.length > 0) {
      next = boundBefore(item.key, reverse);
      break;
    }
    items.push(`{${keyMembers(item.key)},${recordMembers(item, !keysOnly)}}`);
  }
  return jsonResponse(200, `{"items":[${items.join(',')}]${cursorAt(next)}}`, epoch);
}
