// The fields of the node's responses that the page uses. Only the type checker reads this file.

import type { JsonBytes } from "./bytes.mjs";

/** `/v1/user` */
export interface OwnUser {
  user: string | null;
  home: JsonBytes | null;
  rights: { role: string; grants: string; readable_prefix: JsonBytes | null; readable_key: JsonBytes | null }[];
  authentication: "off" | "trial" | "on";
  takes_logins: boolean;
  may_monitor: boolean;
  may_read: boolean;
  may_write: boolean;
}

export interface Step {
  text: string;
  command?: string;
  /** A command with a placeholder. */
  template?: string;
}

/** See `advice` in the crate `health`. */
export interface Advice {
  code: string;
  node: number | null;
  firsthand: boolean;
  explains: string[];
  title: string;
  summary: string | null;
  message: string;
  steps: Step[];
}

export interface NodeStatus {
  id: number;
  cluster: string;
  version: string;
  role: string;
  term: number;
  leader: { id: number } | null;
  revision: number;
  keys: number;
  applied: number;
  last: number;
  has_data: boolean;
  uptime_ms: number;
  peers: { id: number; address: string; down_because: string }[];
  problems: string[];
  notices: { message: string }[];
  advice: Advice[];
}

export interface Member {
  id: number;
  address: string;
  role: string;
  lag?: number | null;
  problem?: string | null;
}

export interface Storage {
  data_bytes: number;
  data_bytes_max: number | null;
  history_plain_bytes: number | null;
  history_retention: {
    oldest_date_ms: number | null;
    plain_bytes_max: number | null;
    age_max_ms: number | null;
    revisions_max: number | null;
  } | null;
  disk_free: number | null;
  certificate_expires_ms: number | null;
  snapshot: { taken_ms: number | null } | null;
  backup: { revision: number; ended_ms: number } | null;
  continuous_backup: { running: boolean; stopped_on_purpose: boolean; lag_ms: number; since_poll_ms: number } | null;
  progress: Record<string, number | null>;
  compatibility: { oldest_release: string; holds: { release: string; has_effect: boolean }[] } | null;
}

export interface Quota {
  prefix: JsonBytes;
  bytes: number;
  bytes_max: number | null;
  keys: number;
  keys_max: number | null;
  used_ratio: number;
  nearly_full: boolean;
}

/** `/v1/status` */
export interface Status extends NodeStatus {
  storage: Storage | null;
  counts: { bounds_us: number[]; stages: { stage: string; peer: number | null; cumulative: number[] }[] };
  quotas: { nearly_full: number; fullest: Quota[] } | null;
  members?: Member[];
  headline: { state: "serving" | "degraded" | "limited" | "not_serving" | "unknown"; text: string };
}

export interface Span {
  node: number;
  stage: string;
  peer: number | null;
  took_ns: number;
}

export interface SlowRequest {
  arrived_ms: number;
  took_ns: number;
  command: string;
  key: JsonBytes | null;
  key_is_cut: boolean;
  client: string | null;
  user: string | null;
  stages: Span[];
  largest_stage: Span | null;
  cause: string;
  cause_node: number | null;
  sentence: string;
}

export interface Share {
  user: string | null;
  address: string | null;
  protocol: string | null;
  usual_request: string | null;
  ratio: number;
  cost_bytes_per_second: number;
}

export interface SlowList {
  id: number;
  requests: SlowRequest[];
  shares: Share[];
  peak_shares: (Share & { peak_ms: number })[] | null;
}

/** `/v1/node` */
export interface Report {
  status: NodeStatus;
  storage: Storage | null;
  slow: SlowList | null;
}

export interface LoadSample {
  /** The sample covers the `duration_ms` before this time. */
  at_ms: number;
  duration_ms: number;
  reads: number;
  writes: number;
  errors: number;
  page_requests: number;
  revisions: number | null;
  /** The end of each bucket, and its number of requests. */
  read_latency_us: [number, number][];
  write_latency_us: [number, number][];
}

/**
 * `/v1/load`. Send the `cursor` as the parameter `after` to get only newer samples. A response has at most 120 samples, and sets
 * `more` if newer ones exist. `missing` says why a member has no samples to give.
 */
export interface Load {
  samples: LoadSample[];
  cursor: number;
  more: boolean;
  missing: "no_live_page" | null;
}

/** `/v1/activity`. Send the `cursor` as the parameter `after` to get only newer samples. */
export interface Activity {
  id: number;
  now_ms: number;
  started_ms: number;
  cursor: number;
  events: { at_ms: number; text: string }[];
  down: { id: number; since_ms: number }[];
}

/** The page's knowledge of the cluster. `reports` has null for a member that failed to answer. */
export interface Cluster {
  status: Status;
  activity: Activity;
  reports: Map<number, Report | null>;
  /** From `/v1/next-step`, while the node knows no leader. */
  nextStep?: Advice[];
}

export interface KeyEntry {
  key: JsonBytes;
  value_bytes: number;
  /** The start of the value. A large value has none. */
  preview?: JsonBytes;
  mod_revision: number;
  ttl_ms: number | null;
  lease: string | null;
}

export interface FolderEntry {
  folder: JsonBytes;
  keys: number;
}

/**
 * `/v1/folder` returns 100 entries, or up to 200 with `limit`. Two pages may show different revisions. The parameter `previews` adds
 * a `preview` with the value's first KiB, for the first 20 values of at most 32 KiB. With `key=k` in place of the other parameters,
 * the route describes that one key.
 */
export interface Listing {
  entries: (KeyEntry | FolderEntry)[];
  next: string | null;
  revision: number;
}

/** An item of `/v1/databases` */
export interface Database {
  database: number;
  prefix: JsonBytes;
  keys: number;
}

/** An item of `/v1/prefixes` */
export interface Group {
  prefix: JsonBytes;
  keys: number;
  bytes: number;
  writes: number;
  reads: number;
}

/** An item of `/v1/history` */
export interface Version {
  revision: number;
  date: string | null;
  author: string;
  user: string | null;
  change: string;
  value: JsonBytes | null;
}

/** `/v1/access` */
export interface Access {
  authentication: OwnUser["authentication"];
  complete: boolean;
  users: {
    name: string;
    has_password: boolean;
    home: JsonBytes | null;
    rate: number | null;
    roles: string[];
    tokens: string[];
  }[];
  roles: { name: string; built_in: boolean; grants: string[] }[];
  quotas: Quota[] | null;
}
