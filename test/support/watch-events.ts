/** Parses a watch stream without the client library, so that tests see exactly what the server sent. */
import { createParser } from 'eventsource-parser';

export interface ReceivedEvent {
  readonly event: string;
  readonly id?: string;
  readonly key?: string;
  readonly value?: string;
  readonly encoding?: 'utf8' | 'base64';
  readonly value_omitted?: boolean;
  readonly revision?: string;
  readonly code?: string;
}

/** Parses a chunk that consists of whole events. */
export function parseEvents(chunk: string): ReceivedEvent[] {
  const events: ReceivedEvent[] = [];
  createParser({ onEvent: ({ event, id, data }) => events.push({ event, id, ...JSON.parse(data) }) }).feed(chunk);
  return events;
}
