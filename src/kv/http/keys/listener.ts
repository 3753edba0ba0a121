/**
 * The hot path: `/v1/kv` straight on `node:http`, in front of Express, which answers six times fewer small requests a second
 * (architecture.md, decision 5). Per request: one parsed head, one callback, one array of headers, one write.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { KvService } from '../../api/index.js';
import type { ApiOperation } from '../../api/request-observers.js';
import { fail } from '../../api/result.js';
import {
  BodyBudget,
  type BodyResult,
  declaredLength,
  expectsContinue,
  readBody,
  type Shard,
} from '../server/body-reader.js';
import { requestIdOf } from '../server/request-headers.js';
import type { Call, Responder } from '../server/responder.js';
import { type HttpResponse, problemResponse, type Rejection, rejectionResponse } from '../server/response.js';
import { runKv, runList } from './exchange.js';
import { parseListHead } from './list-request.js';
import { EMPTY_BODY, type KvHead, parseKvHead, valueTooLarge } from './request.js';

const OPERATIONS: Readonly<Record<KvHead['method'], ApiOperation>> = {
  GET: 'get',
  HEAD: 'head',
  PUT: 'put',
  DELETE: 'delete',
};

export class KvListener {
  readonly #kv: KvService;
  readonly #responder: Responder;
  readonly #valueBytes: number;
  readonly #budget: BodyBudget;

  constructor(kv: KvService, responder: Responder, config: { valueBytes: number; inflightBytes: number }) {
    this.#kv = kv;
    this.#responder = responder;
    this.#valueBytes = config.valueBytes;
    this.#budget = new BodyBudget(config.inflightBytes);
  }

  get inflight_bytes(): number {
    return this.#budget.inflightBytes;
  }

  onKey(req: IncomingMessage, res: ServerResponse, target: string): void {
    const beganMs = performance.now();
    const head = parseKvHead(req.method ?? '', target, req.headers);
    if (!head.ok) {
      this.#refuse(callOf(req, res, 'invalid', beganMs), head);
      return;
    }
    const call: Call = {
      req,
      res,
      operation: OPERATIONS[head.method],
      requestId: head.context.requestId,
      startMs: beganMs,
    };
    if (head.method === 'PUT') this.#put(call, head);
    else this.#run(call, head, EMPTY_BODY, null);
  }

  onList(req: IncomingMessage, res: ServerResponse, target: string): void {
    const beganMs = performance.now();
    const head = parseListHead(req.method ?? '', target, req.headers);
    if (!head.ok) {
      this.#refuse(callOf(req, res, 'invalid', beganMs), head);
      return;
    }
    const call: Call = { req, res, operation: 'list', requestId: head.context.requestId, startMs: beganMs };
    runList(this.#kv, head).then(
      (response) => this.#responder.send(call, response),
      (error: unknown) => this.#failed(call, error),
    );
  }

  #refuse(call: Call, refusal: Rejection): void {
    this.#responder.sendBeforeBody(call, rejectionResponse(refusal, this.#kv.epoch()), this.#valueBytes);
  }

  #put(call: Call, head: KvHead): void {
    const valueBytes = this.#valueBytes;
    const budget = this.#budget;
    const shard = this.#kv.shardOf(head.key);
    const declaredBytes = declaredLength(call.req);
    if (declaredBytes !== null && declaredBytes > valueBytes) {
      this.#refuse(call, valueTooLarge(valueBytes));
    } else if (declaredBytes !== null && !budget.fits(declaredBytes, shard)) {
      this.#refuse(call, OVERLOADED);
    } else {
      if (expectsContinue(call.req)) call.res.writeContinue();
      readBody(call.req, declaredBytes, { valueBytes, budget, shard }, (result) =>
        this.#onBody(call, head, result, shard),
      );
    }
  }

  #onBody(call: Call, head: KvHead, result: BodyResult, shard: Shard): void {
    if (result.kind === 'whole') {
      this.#run(call, head, result.body, shard);
    } else if (result.kind !== 'aborted') {
      const refusals = { too_large: valueTooLarge(this.#valueBytes), overloaded: OVERLOADED, stalled: STALLED };
      this.#responder.sendAndLinger(call, rejectionResponse(refusals[result.kind], this.#kv.epoch()));
    }
  }

  #run(call: Call, head: KvHead, body: Buffer, shard: Shard): void {
    let answered = false;
    const answer = (response: HttpResponse): void => {
      if (answered) throw new Error('invariant: a request was answered twice');
      answered = true;
      if (body.length > 0) this.#budget.release(body.length, shard);
      try {
        this.#responder.send(call, response);
      } catch (error) {
        this.#failed(call, error);
      }
    };
    try {
      runKv(this.#kv, head, body, answer);
    } catch (error) {
      if (answered) throw error;
      this.#responder.logFailure(call, error);
      answer(this.#internal());
    }
  }

  #failed(call: Call, error: unknown): void {
    this.#responder.logFailure(call, error);
    if (!call.res.headersSent) this.#responder.send(call, this.#internal());
  }

  #internal(): HttpResponse {
    return problemResponse(
      { code: 'internal', detail: 'this node failed; its log has the request id' },
      this.#kv.epoch(),
    );
  }
}

const OVERLOADED = fail(
  'overloaded',
  'this node holds as many bytes of unfinished writes as it may, in all or for this shard; retry a little later',
);

const STALLED = fail(
  'overloaded',
  'the value came so slowly that its room was given to other writes: this node holds as many bytes of unfinished ones as it may',
);

function callOf(req: IncomingMessage, res: ServerResponse, operation: ApiOperation, beganMs: number): Call {
  return { req, res, operation, requestId: requestIdOf(req.headers), startMs: beganMs };
}
