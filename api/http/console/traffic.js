// Rates of a node since the page was opened, in bounded memory.

const MAX_POINTS = 400;
const GAP_S = 10; // without a sample for so long, as in a hidden tab, nothing is known

// The counters of gateways that each series adds up.
const COUNTERS = {
  published: ["received_messages_total"],
  private: ["private_messages_total"],
  calls: ["calls_total"],
  failed: ["calls_failed_total"],
  refused: ["refused_frames_total"],
  dropped: ["dropped_messages_total", "mesh_dropped_messages_total"],
  clients: ["native_received_bytes_total", "websocket_received_bytes"],
};

const sum = (numbers) => numbers.reduce((total, one) => total + one, 0);
const countedAt = (role) => role.up_s - role.silent_s; // statistics come with heartbeats
const hasCounted = (role) => role.role.startsWith("gateway:") && role.is_fresh && role.statistics?.calls_total !== undefined;

// Rates between two lists of roles. Only counters of the same start of a gateway are compared, by that gateway's own clock.
export function rates(before, after) {
  const pairs = after.filter(hasCounted)
    .map((now) => [before.find((old) => old.role === now.role && old.pid === now.pid && old.incarnation === now.incarnation), now])
    .filter(([old, now]) => old && hasCounted(old) && countedAt(now) - countedAt(old) > 0.1);
  const rate = (name) => sum(pairs.map(([old, now]) => (
    Math.max(0, now.statistics[name] - old.statistics[name] || 0) / (countedAt(now) - countedAt(old))
  )));
  return pairs.length ? Object.fromEntries(Object.entries(COUNTERS).map(([series, names]) => [series, sum(names.map(rate))])) : {};
}

export function linkRates(links) {
  return { sent: sum(links.map((link) => link.sent_bytes_per_s)), received: sum(links.map((link) => link.received_bytes_per_s)) };
}

// One series. A point is the mean of the samples of one step; when there are too many points, the step doubles.
export class History {
  points = [];
  stepS = 1;
  #newest = { at: -Infinity };

  add(at, value) {
    this.#newest = { at, value };
    this.#merge({ at, until: at, total: value, count: 1 });
    while (this.points.length > MAX_POINTS) {
      this.stepS *= 2;
      for (const point of this.points.splice(0)) this.#merge(point);
    }
  }

  present(now) {
    return now - this.#newest.at <= GAP_S ? this.#newest.value : null;
  }

  #merge(point) {
    const last = this.points.at(-1);
    if (!last || point.at - last.at >= this.stepS) this.points.push(point);
    else Object.assign(last, { until: point.until, total: last.total + point.total, count: last.count + point.count });
  }

  // Times and values. A null breaks the line.
  columns() {
    const rows = this.points.flatMap(({ at, until, total, count }, index) => {
      const next = this.points[index + 1]?.at;
      return [[at, total / count], ...(next - until > GAP_S ? [[(until + next) / 2, null]] : [])];
    });
    return [rows.map(([at]) => at), rows.map(([, value]) => value)];
  }
}
