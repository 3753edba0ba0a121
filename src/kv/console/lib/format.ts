/** Formats numbers and times for display. An unknown value shows as a dash. */
import { roundedParts } from '../../api/text/duration.ts';
import { listText } from '../../api/text/list.ts';

type Quantity = number | null | undefined;
/** Sizes with their suffixes. */
type Units = readonly (readonly [size: number, suffix: string])[];

export const UNKNOWN = '–';

const grouped = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const precise = new Intl.NumberFormat('en', { maximumFractionDigits: 1 });

/** `units` must be ascending. */
const scaled =
  (units: Units) =>
  (value: Quantity): string => {
    if (value === null || value === undefined) return UNKNOWN;
    const [size, suffix] = units.findLast(([size]) => value >= size) ?? units[0]!;
    return (value / size < 100 ? precise : grouped).format(value / size) + suffix;
  };

export const countText = scaled([[1, '']]);
export const rateText = scaled([
  [1, ''],
  [1e3, 'k'],
  [1e6, 'M'],
]);
/** Takes a fraction of 1. */
export const percentText = scaled([[0.01, '%']]);
export const byteText = scaled(['B', 'KiB', 'MiB', 'GiB', 'TiB'].map((unit, power) => [1024 ** power, ` ${unit}`]));
/** Takes milliseconds. */
export const durationText = scaled([
  [1, ' ms'],
  [1e3, ' s'],
  [6e4, ' min'],
  [36e5, ' h'],
  [864e5, ' d'],
]);

export const plural = (count: number, noun: string): string => `${countText(count)} ${noun}${count === 1 ? '' : 's'}`;

/** Formats an offset from now as `45m ago` or `in 1h 30m`. */
export function relativeText(offsetMs: number): string {
  const text = roundedParts(Math.abs(offsetMs))
    .map(([count, unit]) => countText(count) + unit)
    .join(' ');
  if (text === '') return 'now';
  return offsetMs > 0 ? `in ${text}` : `${text} ago`;
}

const shortenShardLists = (text: string): string => text.replace(/s\d+(, s\d+)+/g, (ids) => listText(ids.split(', ')));

/** Prepares a message of the API for display. Capitalizes it, unless it starts with an id such as `n1`. */
export const sentence = (text: string): string =>
  shortenShardLists(text).replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase());

/** Returns null if any term is unknown, because a partial sum would mislead. */
export function sum(terms: readonly (number | null)[]): number | null {
  return terms.reduce((total, term) => (total === null || term === null ? null : total + term), 0);
}
