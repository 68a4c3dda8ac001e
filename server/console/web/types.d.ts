// The answers of a member, and the libraries in `vendor`.
// Keys are escaped text. Times are milliseconds since 1970, durations are seconds, and rates are per second.

declare const d3: typeof import("d3-hierarchy");
declare const Diff: typeof import("diff");

interface Answers {
  login: { token: string };
  logout: { has_ended: boolean };
  session: Session;
  freshness: Doubt | null;
  cluster: Cluster;
  history: Point[];
  archive: { listing: ArchiveListing | { error: string } | null } | null;
  folder: Page<Entry>;
  search: Page<Entry>;
  treemap: Entry;
  versions: Page<Version> & { is_compacted: boolean };
  value: Value | null;
  /** Base64. */
  bytes: string | null;
  users: Page<User> & { is_enabled: boolean };
  roles: Page<Role>;
  load: Load;
  leases: Page<Lease>;
  lease: Page<string>;
  /** Null if the lease has ended. */
  ttl: { left: number; granted: number } | null;
}

type Cursor = string | number;
type Fields = Record<string, Cursor | boolean>;
type Child = Node | string | false | null | undefined;
/** Which member has given an answer, and when it was asked. */
type Reading = { member: string; time: number };
type Page<Row> = { rows: Row[]; next: Cursor | null; origin?: Reading };
/** A column's title, its cell for a row, and a class for its cells. */
type Column<Row> = [string, (row: Row) => Child | Child[], string?];
type Session = { member: string; user: string; is_root: boolean };
/** Why a member may be stale, when it was last known to be current, and when it last heard from a leader. */
type Doubt = { reason: string; confirmed: number | null; contact?: number | null };
/** Used bytes, and their limit or 0. */
type Usage = [number, number];
/** Reads, writes, failures; the median and 99th percentile of reads, and those of writes. */
type Point = [time: number, values: (number | null)[]];

interface Cluster {
  id: string;
  own: string;
  leader: string | null;
  term: number;
  version: string | null;
  revision: number;
  compacted: number;
  keys: number;
  bytes: number;
  old_bytes?: number;
  members: Member[];
  alarms: { member: string; kind: string }[];
  takeover: { difference: string; obstacle: string } | null;
  repairs: Repair[];
}

interface Member {
  id: string;
  name: string;
  is_learner: boolean;
  client_urls: string[];
  etcd: string | null;
  problem: string | null;
  lag: number | null;
  summary: Summary | null;
}

interface Summary {
  version: string;
  store: Usage;
  disk: Usage | null;
  memory: Usage | null;
  damaged: number;
  repaired: number;
  archive_lag: number;
  elections: Election[];
  equal_revision: number;
  differs: boolean;
  fence?: string | null;
  withdrawal?: string | null;
  is_disk_full?: boolean;
  certificate_end?: number | null;
}

type Election = { time: number; term: number; leader: string; reason: string | null; was_former_gone: boolean };
type Repair = { time: number; kind: string; text: string };
type Stretch = { timeline: number; times: [number, number]; revisions: [number, number] };
type ArchiveListing = { time: number; bytes: number; rows: Stretch[] };

interface Entry {
  name: string;
  is_folder: boolean;
  keys: number;
  bytes: number;
  is_estimated: boolean;
  /** Only in a treemap: what the quota counts, and the part of that which a compaction frees. */
  stored_bytes?: number;
  old_bytes?: number;
  children?: Entry[];
}

type Version = { revision: number; version: number; bytes: number; read_at: number };
/** A deletion has the version 0. */
type Change = { key: string; is_cut: boolean; revision: number; version: number; bytes: number };
/** The changes of one revision that are too many to list. */
type Bulk = { revision: number; puts: number; deletes: number };
/** No change up to `revision` will follow. */
type WatchLine = {
  events: Change[];
  summaries?: Bulk[];
  revision?: number;
  is_overrun: boolean;
  is_compacted?: boolean;
};

interface Value {
  format: "kubernetes" | "text" | "bytes";
  /** Base64 for the format `bytes`. */
  content: string;
  is_hidden: boolean;
  bytes: number;
  revision: number;
  created: number;
  version: number;
  lease: string | null;
}

interface Load {
  seconds: number;
  clients: Traffic[];
  prefixes: Traffic[];
  slow: SlowCall[];
  watches: LaggingWatch[];
  flows: Flow[];
  delayed_writes: number;
  refused_writes: number;
  leases: Lease[];
  has_more_leases: boolean;
}

/** The sums of a client with its busiest prefix, or those of a prefix with its busiest client. */
interface Traffic {
  client: string;
  port: number;
  user: string;
  prefix: string | null;
  /** What the requests concern, if they have no prefix. */
  other: string | null;
  requests: number;
  writes: number;
  received: number;
  sent: number;
  cost: number;
  share: number;
}

interface SlowCall {
  time: number;
  client: string;
  user: string;
  method: string;
  request: string;
  seconds: number;
  phases: [name: string, seconds: number][];
  bytes: number | null;
  error: string | null;
}

interface LaggingWatch {
  client: string;
  user: string;
  prefix: string;
  revisions: number;
  seconds: number;
  cause: string;
}

type Flow = { client: string; prefix: string; writes: number };

interface Lease {
  id: string;
  granted: number;
  left?: number;
  keys: number;
  has_more_keys: boolean;
  first_key: string | null;
}

/** `count` includes the roles or permissions that the list leaves out. */
type User = { name: string; has_password: boolean; roles: string[]; count: number };
type Role = { name: string; permissions: Grant[]; count: number };
type Grant = {
  reads: boolean;
  writes: boolean;
  form: "all" | "key" | "prefix" | "from" | "range";
  key: string;
  end: string;
};
