/** The error message of a node, and of `quorate dev`, for a directory that version 0.1.0 or 0.2.0 wrote. */
export const outdatedDirectoryMessage = (directory: string): string =>
  `${directory} was written by an older version of quorate, whose format this version cannot read; nothing was ` +
  "changed. To keep the data, start the older version and run 'quorate backup create', then run 'quorate restore' " +
  'on a new cluster with an empty directory';
