-- An unknown column means that its table belongs to the application: set a table prefix.
{select} inbox_messages.consumer_name, inbox_messages.message_id, inbox_messages.processed_at, inbox_attempts.starts,
    outbox_events.claim_token, outbox_events.outcome, inbox_sequences.last_applied, inbox_failures.fingerprint,
    inbox_failures.envelope, inbox_losses.partition_name, inbox_losses.first_offset, inbox_instances.last_error_at,
    inbox_archive.archived_at, inbox_archive.processed_at,
    inbox_leases.taken_from
FROM {messages} AS inbox_messages, {attempts} AS inbox_attempts, {events} AS outbox_events, {sequences} AS inbox_sequences,
    {failures} AS inbox_failures, {losses} AS inbox_losses, {instances} AS inbox_instances, {archive} AS inbox_archive, {leases} AS inbox_leases
WHERE false;
