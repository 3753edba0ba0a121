/**
 * Draws the operations of a violation as bars from their call to their return, with the faults around them.
 *
 * As in Porcupine, the axis shows only the order of the events, which is all that the checks depend on. On a linear axis,
 * two requests of a few milliseconds that are a minute apart would be invisible.
 */
import { preciseSeconds } from './durations.ts';
import type { Finding, Outcome } from './run-record.ts';
import { label, line, rect } from './svg.ts';
import { faultsAround, originOf, readable } from './tables.ts';

const LEFT = 190;
const WIDTH = 1_020;
const TOP = 34;
const ROW = 42;
const BAR = 12;
/** About the width of a character, which decides whether a text fits to the right of its bar's start. */
const CHARACTER = 6.6;
const MAX_TEXT = 72;

interface Row {
  readonly who: string;
  readonly text: string;
  readonly fromMs: number;
  readonly toMs: number | null;
  /** The CSS class of the bar. */
  readonly kind: string;
}

function rowsOf(finding: Finding, outcome: Outcome): Row[] {
  const text = (each: string): string => readable(each, outcome, MAX_TEXT);
  return [
    ...faultsAround(finding, outcome).map(({ nemesis, what, beganMs, healedMs, track }) => ({
      who: nemesis,
      text: what,
      fromMs: beganMs,
      toMs: healedMs,
      kind: `${track} faint`,
    })),
    ...finding.operations.map((each) => ({
      who: originOf(each),
      text: `${text(each.request)} → ${text(each.response)}`,
      fromMs: each.callMs,
      toMs: each.returnMs,
      // The contradiction is complete with the last response.
      kind: each.returnMs === null ? 'open' : each.returnMs === finding.atMs ? 'culprit' : 'operation',
    })),
  ];
}

/** Returns an SVG element, or nothing if the violation has no operations. */
export function renderViolation(finding: Finding, outcome: Outcome): string {
  if (finding.operations.length === 0) return '';
  const rows = rowsOf(finding, outcome);
  const times = [...new Set(rows.flatMap(({ fromMs, toMs }) => [fromMs, toMs ?? fromMs]))].sort((a, b) => a - b);
  const right = LEFT + WIDTH;
  const x = (atMs: number | null): number =>
    atMs === null ? right : LEFT + (times.indexOf(atMs) * WIDTH) / times.length;
  const bottom = TOP + rows.length * ROW;
  const axis = times.flatMap((atMs, i) => [
    line(x(atMs), TOP - 4, x(atMs), bottom, 'grid'),
    // Two lines of labels, so that neighbours do not overlap.
    label(x(atMs), times.length > 14 && i % 2 === 1 ? 12 : 26, preciseSeconds(atMs), 'tick middle'),
  ]);
  const bars = rows.flatMap(({ who, text, fromMs, toMs, kind }, i) => {
    const y = TOP + i * ROW;
    const textX = Math.max(LEFT, Math.min(x(fromMs), right - text.length * CHARACTER));
    return [
      label(0, y + BAR, who, 'head'),
      rect({ x: x(fromMs), y: y + 2, width: Math.max(4, x(toMs) - x(fromMs)), height: BAR }, kind),
      label(textX, y + BAR + 17, text, 'code'),
    ];
  });
  return `<svg viewBox="0 0 ${right + 10} ${bottom}" role="img" aria-label="the operations of the violation">${[...axis, ...bars].join('\n')}</svg>`;
}
