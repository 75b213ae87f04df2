use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use parking_lot::Mutex;

use super::server::RabbitMqServer;
use crate::error::{Context, Error, Result};

/// The message counts of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Depth {
    /// Waiting for a consumer.
    pub ready: u64,
    /// Delivered and not settled.
    pub unsettled: u64,
}

impl Depth {
    /// The sum of both counts.
    #[must_use]
    pub const fn total(self) -> u64 {
        self.ready + self.unsettled
    }
}

/// Reads the exact queue depths of a private node, also across restarts.
///
/// `rabbitmqctl list_queues` and the management API report statistics that are seconds old, and zero just after a
/// start. AMQP reports only ready messages. This therefore queries the queue's process from a separate Erlang node.
#[derive(Debug)]
pub struct Depths(Mutex<Pipes>);

#[derive(Debug)]
struct Pipes {
    // Exits when its input closes, so it cannot outlive this process.
    _child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

/// Reads one queue name per line and prints its ready and unsettled counts, or `missing`.
const PROGRAM: &str = r#"
Node = list_to_atom(os:getenv("RABBITMQ_NODENAME")),
Call = fun(M, F, A) -> rpc:call(Node, M, F, A) end,
Both = fun(State) ->
    Ready = rabbit_fifo:query_messages_ready(State),
    {Ready, rabbit_fifo:query_messages_total(State) - Ready}
end,
Ask = fun(Name) ->
    case Call(rabbit_amqqueue, lookup, [Call(rabbit_misc, r, [<<"/">>, queue, Name])]) of
        {ok, Q} ->
            case Call(amqqueue, get_type, [Q]) of
                rabbit_quorum_queue ->
                    Id = Call(amqqueue, get_pid, [Q]),
                    {ok, {_, {Ready, Out}}, _} = Call(ra, leader_query, [Id, Both]),
                    io:format("~b ~b~n", [Ready, Out]);
                rabbit_classic_queue ->
                    Keys = [messages_ready, messages_unacknowledged],
                    [{_, Ready}, {_, Out}] = Call(rabbit_amqqueue, info, [Q, Keys]),
                    io:format("~b ~b~n", [Ready, Out])
            end;
        {error, not_found} -> io:format("missing~n")
    end
end,
Loop = fun Loop() ->
    case io:get_line("") of
        eof -> halt();
        Line ->
            try Ask(list_to_binary(string:trim(Line))) catch C:E -> io:format("error ~0p~n", [{C, E}]) end,
            Loop()
    end
end,
Loop().
"#;

/// Connect from an address that no client uses. If a client has the same address and port as this connection, the
/// management plugin crashes and returns errors from then on.
const CONNECT_OPTIONS: &str = "[{ip,{127,0,0,2}}]";

impl Depths {
    pub(crate) fn of_node(server: &RabbitMqServer) -> Result<Self> {
        let mut erl = Command::new("erl");
        server.environment(&mut erl)?;
        let mut child = erl
            .args(["-noshell", "-hidden", "-sname"])
            .arg(format!("depths-{}-{}@localhost", server.ports.amqp, std::process::id()))
            .args(["-kernel", "inet_dist_connect_options", CONNECT_OPTIONS, "-eval", PROGRAM])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| "starting erl".to_owned())?;
        let no_pipes = || Error::new("erl has no pipes");
        let input = child.stdin.take().ok_or_else(no_pipes)?;
        let output = BufReader::new(child.stdout.take().ok_or_else(no_pipes)?);
        Ok(Self(Mutex::new(Pipes { _child: child, input, output })))
    }

    /// Returns the depth of a queue. Fails if the queue does not exist or the node is unavailable.
    pub fn of(&self, queue: &str) -> Result<Depth> {
        let what = || format!("reading the depth of {queue}");
        let mut pipes = self.0.lock();
        writeln!(pipes.input, "{queue}").with_context(what)?;
        let mut line = String::new();
        pipes.output.read_line(&mut line).with_context(what)?;
        let numbers: Vec<u64> = line.split_whitespace().filter_map(|number| number.parse().ok()).collect();
        match numbers[..] {
            [ready, unsettled] => Ok(Depth { ready, unsettled }),
            _ => Err(Error::new(format!("{}: {}", what(), line.trim()))),
        }
    }
}
