/** Tells which cluster issued a watch cursor. The module has no dependencies, because the client uses it in browsers. */

/** Returns the text with which all watch cursors of a cluster begin. */
export const cursorPrefixOf = (clusterId: string): string => `${clusterId.slice(0, 8)}-`;

/** False if the cursor is malformed, or is from this cluster. */
export const isFromOtherCluster = (cursor: string, clusterId: string): boolean =>
  /^[0-9a-f]{8}-[0-9a-z]+\./.test(cursor) && !cursor.startsWith(cursorPrefixOf(clusterId));
