/** `quorate reshard speed`: changes the limits of a plan that has started. */
import type { Argv } from 'yargs';
import { type GlobalOptions, parsePlanLimits, valueOption } from '../../args/options.ts';
import { UsageError } from '../../common/errors.ts';
import { print, warn } from '../../common/output.ts';
import { speedText } from '../../render/plan-preview.ts';
import { isFinished, planHeadline } from '../../render/plan-status.ts';
import { withClient } from '../with-client.ts';
import { latestPlan, PLAN_ID } from './run-plan.ts';

const OFF = 'off';

const OPTIONS = {
  fast: { type: 'boolean', describe: "Remove the latency limit; --no-fast returns to the nodes' throttle.latency_ms" },
  'max-latency': valueOption("The clients' p99 that the plan may cause, e.g. 20ms"),
  'max-rate': valueOption(`Maximum copy rate per second, e.g. 10MiB, or ${OFF}`),
} as const;

export const speed = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'speed [id]',
    'Change the latency limit or the copy limit of a plan',
    (command) =>
      command
        .positional('id', PLAN_ID)
        .options(OPTIONS)
        .example('$0 reshard speed --max-latency 20ms', "Keep the clients' p99 within 20 ms")
        .example(`$0 reshard speed --fast --max-rate ${OFF}`, 'Remove both limits'),
    async (args) => {
      const { fast, maxLatency, maxRate } = args;
      if ((fast ?? maxLatency ?? maxRate) === undefined)
        throw new UsageError('pass --fast or --no-fast, --max-latency or --max-rate');
      const limits = parsePlanLimits({ fast, maxLatency, maxRate: maxRate === OFF ? undefined : maxRate });
      const change = { ...limits, fast, ...(maxRate === OFF && { maxRateBytes: null }) };
      const plan = await withClient(args, async (client) =>
        client.admin.setPlanSpeed(args.id ?? (await latestPlan(client)).id, change),
      );
      if (fast && maxRate === undefined && plan.max_rate_bytes !== undefined && !isFinished(plan))
        warn(`the plan's copy limit still applies; lift it with 'quorate reshard speed --max-rate ${OFF}'`);
      await print(args.output, plan, (colors) => `${planHeadline(colors, plan)}\n${speedText(plan)}`);
    },
  );
