/** Reads the commands that a page tells its reader to run, and the output that it promises. */
import { readRepositoryFile } from './repository.ts';

export interface WalkStep {
  /** The content of one `sh` block. */
  readonly commands: string;
  /** The code spans after the word "prints" in the text before the block, as in: prints `a` and `b`. */
  readonly expected: readonly string[];
}

/**
 * Returns the steps of one section, including its subsections.
 * @param page A path from the repository's root.
 * @param heading The section's whole heading line, such as `### Break it`.
 */
export function walkIn(page: string, heading: string): WalkStep[] {
  const text = readRepositoryFile(page);
  const level = heading.indexOf(' ');
  const section = text.split(new RegExp(`^(?=#{1,${level}} )`, 'm')).find((part) => part.startsWith(`${heading}\n`));
  const steps = Array.from((section ?? '').matchAll(/(.*?)^```sh\n(.*?)\n```/gms), ([, prose, commands]) => ({
    commands: commands!,
    expected: prose!.match(/(?<=prints\s`([^`]+` and `)?)(?! and )[^`]+(?=`)/g) ?? [],
  }));
  if (steps.length === 0) throw new Error(`${page} has no commands under "${heading}"`);
  return steps;
}
