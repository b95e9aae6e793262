//! The table and the barrier that the ranks of a step share.

use std::collections::BTreeMap;

use super::Fault;
use super::wire::Request;

/// The table may have 1 MiB for each rank, up to this size.
const MAX_TABLE_MIB: usize = 1_024;
/// The memory of an entry beside its text.
const ENTRY_BYTES: usize = 128;
/// The room that libraries have for a value and its final zero.
const VALUE_BYTES: usize = 1_024;

/// Responses, each with its rank.
type Responses = Vec<(usize, Vec<u8>)>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    program: u64,
    /// Set for an attribute that only the ranks of a node share.
    node: Option<usize>,
    name: String,
}

#[derive(Default)]
struct Rank {
    node: usize,
    unread: Vec<u8>,
    /// The number of its latest MPI program. A script may run several in turn.
    program: u64,
    is_active: bool,
}

/// The launcher's side of PMI.
#[derive(Default)]
pub struct Server {
    id: String,
    mapping: Option<String>,
    ranks: Vec<Rank>,
    table: BTreeMap<Key, String>,
    table_bytes: usize,
    at_barrier: BTreeMap<usize, Request>,
    /// The ranks that wait for an attribute.
    watchers: BTreeMap<usize, (Key, Request)>,
    /// The latest program and the number of the exited rank that has run the fewest.
    exited: Option<(u64, usize)>,
}

/// The nodes of all ranks, as blocks of first node, number of nodes and ranks on each. Libraries repeat the blocks, and
/// compare host names if there are none.
fn mapping(nodes: &[usize]) -> Option<String> {
    let mut blocks: Vec<(usize, usize, usize)> = Vec::new();
    for run in nodes.chunk_by(usize::eq) {
        let node = *run.first()?;
        match blocks.last_mut() {
            Some((first, count, each)) if *first + *count == node && *each == run.len() => *count += 1,
            _ => blocks.push((node, 1, run.len())),
        }
    }
    let period = blocks.first().map(|(_, count, each)| count * each)?;
    if nodes.iter().zip(nodes.iter().skip(period)).all(|(one, later)| one == later) {
        blocks.truncate(1);
    }
    let blocks: Vec<String> =
        blocks.iter().map(|(first, count, each)| format!("({first},{count},{each})")).collect();
    Some(format!("(vector,{})", blocks.join(","))).filter(|text| text.len() < VALUE_BYTES)
}

fn size_bytes(key: &Key, value: &str) -> usize {
    ENTRY_BYTES + key.name.len() + value.len()
}

impl Server {
    /// For the step with this id. `nodes` has the position of each rank's node within the step.
    pub fn new(id: &str, nodes: &[usize]) -> Server {
        let ranks = nodes.iter().map(|node| Rank { node: *node, ..Rank::default() }).collect();
        Server { id: id.to_owned(), mapping: mapping(nodes), ranks, ..Server::default() }
    }

    fn rank(&mut self, rank: usize) -> Result<&mut Rank, Fault> {
        self.ranks.get_mut(rank).ok_or(Fault::Invalid("the step has no such rank"))
    }

    /// Takes bytes of a rank, and returns the responses that are now due.
    ///
    /// # Errors
    /// When the step has to fail because of this rank.
    pub fn receive(&mut self, rank: usize, bytes: &[u8]) -> Result<Responses, Fault> {
        self.rank(rank)?.unread.extend_from_slice(bytes);
        let mut responses = Vec::new();
        while let Some(request) = Request::take(&mut self.rank(rank)?.unread)? {
            responses.extend(self.answer(rank, request)?);
            self.deserted().map_err(|(_, fault)| fault)?;
        }
        Ok(responses)
    }

    /// Notes that the task of a rank has exited.
    ///
    /// # Errors
    /// When the step has to fail, with the rank that the fault describes.
    pub fn exit(&mut self, rank: usize) -> Result<(), (usize, Fault)> {
        let own = self.ranks.get(rank).filter(|own| !own.is_active).ok_or((rank, Fault::Unfinished))?;
        self.exited = self.exited.into_iter().chain([(own.program, rank)]).min();
        self.deserted()
    }

    /// Fails if a rank would wait for ever.
    fn deserted(&self) -> Result<(), (usize, Fault)> {
        let Some((program, exited)) = self.exited else { return Ok(()) };
        let watchers = self.watchers.iter().filter(|(_, (key, _))| key.program > program);
        let waiting = self.at_barrier.keys().chain(watchers.map(|(rank, _)| rank)).next();
        waiting.map_or(Ok(()), |rank| Err((*rank, Fault::Deserted(exited))))
    }

    fn answer(&mut self, rank: usize, request: Request) -> Result<Responses, Fault> {
        let size = self.ranks.len().to_string();
        let own = self.rank(rank)?;
        let (program, node) = (own.program, request.command().ends_with("nodeattr").then_some(own.node));
        let key = request.field("key").map(|name| Key { program, node, name: name.to_owned() });
        let key = key.ok_or(Fault::Invalid("it has no key"));
        let response = match request.command() {
            "abort" => {
                let code = request.field("exitcode").and_then(|code| code.parse::<i32>().ok());
                let message = || request.field("msg").map(|message| format!(": {message:?}"));
                let detail = code.map(|code| format!(" with code {code}")).or_else(message);
                return Err(Fault::Aborted(detail.unwrap_or_default()));
            }
            "init" if own.is_active => return Err(Fault::Unfinished),
            "init" => {
                (own.is_active, own.program) = (true, program + 1);
                let (major, minor) =
                    if request.field("pmi_version") == Some("2") { ("2", "0") } else { ("1", "1") };
                request.success(&[("pmi_version", major), ("pmi_subversion", minor)])
            }
            _ if !own.is_active => return Err(Fault::Invalid("it comes before `init`")),
            "finalize" => {
                own.is_active = false;
                request.success(&[])
            }
            "fullinit" => request.success(&[
                ("pmi-version", "2"),
                ("pmi-subversion", "0"),
                ("rank", &rank.to_string()),
                ("size", &size),
                ("appnum", "0"),
                ("debugged", "FALSE"),
                ("pmiverbose", "FALSE"),
            ]),
            "get_maxes" => request.success(&[
                ("kvsname_max", "256"),
                ("keylen_max", "64"),
                ("vallen_max", &VALUE_BYTES.to_string()),
            ]),
            "get_appnum" => request.success(&[("appnum", "0")]),
            "get_universe_size" => request.success(&[("size", &size)]),
            "get_my_kvsname" => request.success(&[("kvsname", &self.id)]),
            "job-getid" => request.success(&[("jobid", &self.id)]),
            "put" | "kvs-put" | "info-putnodeattr" => return self.put(rank, key?, &request),
            "get" | "kvs-get" | "info-getnodeattr" | "info-getjobattr" => {
                return self.get(rank, key?, request);
            }
            "barrier_in" | "kvs-fence" => return self.enter_barrier(rank, program, request),
            other => return Err(Fault::Unsupported(other.to_owned())),
        };
        Ok(vec![(rank, response)])
    }

    fn put(&mut self, rank: usize, key: Key, request: &Request) -> Result<Responses, Fault> {
        let value = request.field("value").ok_or(Fault::Invalid("it has no value"))?;
        self.table_bytes += size_bytes(&key, value);
        self.table_bytes -=
            self.table.insert(key.clone(), value.to_owned()).map_or(0, |old| size_bytes(&key, &old));
        let limit_mib = self.ranks.len().min(MAX_TABLE_MIB);
        if self.table_bytes > limit_mib << 20 {
            return Err(Fault::Full(limit_mib));
        }
        let mut responses = vec![(rank, request.success(&[]))];
        self.watchers.retain(|watcher, (wanted, request)| {
            responses.extend((*wanted == key).then(|| (*watcher, request.found(Some(value)))));
            *wanted != key
        });
        Ok(responses)
    }

    fn get(&mut self, rank: usize, key: Key, request: Request) -> Result<Responses, Fault> {
        let value = match key.name.as_str() {
            "PMI_process_mapping" => self.mapping.clone(),
            "universeSize" => Some(self.ranks.len().to_string()),
            _ => self.table.get(&key).cloned(),
        };
        if value.is_some() || !request.field("wait").is_some_and(|wait| wait.eq_ignore_ascii_case("true")) {
            return Ok(vec![(rank, request.found(value.as_deref()))]);
        }
        match self.watchers.insert(rank, (key, request)) {
            Some(_) => Err(Fault::Invalid("the rank waits for another attribute")),
            None => Ok(Vec::new()),
        }
    }

    fn enter_barrier(&mut self, rank: usize, program: u64, request: Request) -> Result<Responses, Fault> {
        if self.at_barrier.insert(rank, request).is_some() {
            return Err(Fault::Invalid("the rank is at the barrier already"));
        }
        if self.at_barrier.len() < self.ranks.len() {
            return Ok(Vec::new());
        }
        // All ranks have left the earlier programs.
        while let Some(entry) = self.table.first_entry().filter(|entry| entry.key().program < program) {
            let (key, value) = entry.remove_entry();
            self.table_bytes -= size_bytes(&key, &value);
        }
        let all = std::mem::take(&mut self.at_barrier);
        Ok(all.into_iter().map(|(rank, request)| (rank, request.success(&[]))).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started() -> Server {
        let mut server = Server::new("7.0", &[0, 0, 1]);
        (0..3).for_each(|rank| drop(server.receive(rank, b"cmd=init pmi_version=2\n").unwrap()));
        server
    }

    #[test]
    fn attribute_reaches_the_waiting_ranks_of_its_node() {
        let mut server = started();
        let mut ask = |rank, frame: &str| {
            let responses = server.receive(rank, format!("{:6}{frame}", frame.len()).as_bytes()).unwrap();
            responses
                .iter()
                .map(|(rank, text)| format!("{rank}: {}", text.escape_ascii()))
                .collect::<Vec<_>>()
        };
        for rank in [1, 2] {
            assert!(ask(rank, "cmd=info-getnodeattr;thrid=9;key=a;wait=TRUE;").is_empty());
        }
        let expected = [
            "0: 35    cmd=info-putnodeattr-response;rc=0;",
            "1: 65    cmd=info-getnodeattr-response;thrid=9;rc=0;found=TRUE;value=x;;y;",
        ];
        assert_eq!(ask(0, "cmd=info-putnodeattr;key=a;value=x;;y;"), expected);
    }

    #[test]
    fn requests_and_the_table_are_bounded() {
        assert_eq!(started().receive(0, b"999999"), Err(Fault::TooLong));
        assert_eq!(started().receive(0, &[b'a'; 20_000]), Err(Fault::TooLong));
        let (mut server, value) = (started(), "x".repeat(16_000));
        let mut put =
            |key: u32| server.receive(0, format!("cmd=put key={key} value={value}\n").as_bytes()).err();
        assert_eq!((0..200).find_map(|_| put(0)), None);
        assert_eq!((0..200).find_map(put), Some(Fault::Full(3)));
    }

    #[test]
    fn mapping_is_short_for_blocks_and_cycles() {
        assert_eq!(mapping(&[0, 0, 1, 1, 2]).unwrap(), "(vector,(0,2,2),(2,1,1))");
        assert_eq!(mapping(&[0, 1, 2].repeat(500)).unwrap(), "(vector,(0,3,1))");
        assert_eq!(mapping(&[0, 1, 0, 0]).unwrap(), "(vector,(0,2,1),(0,1,2))");
    }
}
