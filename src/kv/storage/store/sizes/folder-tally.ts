/** Adds up keys and bytes by folder. Names have one character per byte, and omit the prefix of the request. */

export interface FolderSize {
  /** Ends with the delimiter. The empty name stands for the whole prefix. */
  readonly name: string;
  keys: number;
  bytes: number;
}

export class FolderTally {
  readonly sizes = new Map<string, FolderSize>();
  readonly #delimiter: string;
  readonly #depth: number;
  /** The innermost folder of the latest name, and the sizes of all folders around it. Names mostly come in order. */
  #latest: { readonly folder: string; readonly sizes: readonly FolderSize[] } | null = null;

  constructor(delimiter: string, depth: number) {
    this.#delimiter = delimiter;
    this.#depth = depth;
  }

  /** Returns the folders that contain a key or folder, from the empty name to the innermost. */
  foldersOf(name: string): string[] {
    const folders = [''];
    for (let end = 0; folders.length <= this.#depth;) {
      const at = name.indexOf(this.#delimiter, end);
      if (at < 0) break;
      end = at + this.#delimiter.length;
      folders.push(name.slice(0, end));
    }
    return folders;
  }

  /** Adds to all of `foldersOf(name)`. */
  add(name: string, keys: number, bytes: number): void {
    const folders = this.foldersOf(name);
    if (this.#latest?.folder !== folders.at(-1)) {
      const sizes = folders.map((folder) => this.sizes.getOrInsert(folder, { name: folder, keys: 0, bytes: 0 }));
      this.#latest = { folder: folders.at(-1)!, sizes };
    }
    for (const size of this.#latest!.sizes) {
      size.keys += keys;
      size.bytes += bytes;
    }
  }
}
