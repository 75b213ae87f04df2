import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.IsolationLevel;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.TopicPartitionInfo;
import org.apache.kafka.common.config.ConfigResource;

/**
 * Executes one JSON request per input line, and responds with its "id" and either "ok" or "error".
 * Arguments: HOST:PORT and the deadline of each order in milliseconds. Ends with its input.
 */
public final class Operator {
    private static final ObjectMapper JSON = new ObjectMapper();
    private final Admin admin;
    private final long deadlineMs;

    private Operator(Admin admin, long deadlineMs) {
        this.admin = admin;
        this.deadlineMs = deadlineMs;
    }

    public static void main(String[] args) throws Exception {
        PrintStream answers = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        // Whatever a library prints must not look like an answer.
        System.setOut(System.err);
        Map<String, Object> settings = new HashMap<>();
        settings.put("bootstrap.servers", args[0]);
        settings.put("client.id", "operator");
        settings.put("default.api.timeout.ms", args[1]);
        settings.put("request.timeout.ms", args[1]);
        // A broker that comes back is found at once.
        settings.put("reconnect.backoff.ms", "50");
        settings.put("reconnect.backoff.max.ms", "200");
        settings.put("retry.backoff.ms", "20");
        settings.put("retry.backoff.max.ms", "200");
        settings.put("enable.metrics.push", "false");
        BufferedReader orders = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (Admin admin = Admin.create(settings)) {
            Operator operator = new Operator(admin, Long.parseLong(args[1]));
            for (String line; (line = orders.readLine()) != null; ) {
                answers.println(JSON.writeValueAsString(operator.answer(JSON.readTree(line))));
            }
        }
    }

    private ObjectNode answer(JsonNode order) {
        ObjectNode answer = JSON.createObjectNode();
        answer.set("id", order.get("id"));
        try {
            answer.set("ok", obey(order));
        } catch (ExecutionException e) {
            answer.put("error", name(e.getCause()));
        } catch (Exception e) {
            answer.put("error", name(e));
        }
        return answer;
    }

    private static String name(Throwable e) {
        return e.getClass().getSimpleName() + ": " + e.getMessage();
    }

    private JsonNode obey(JsonNode order) throws Exception {
        String topic = order.path("topic").asText();
        String group = order.path("group").asText();
        switch (order.get("do").asText()) {
            case "create-topic":
                createTopic(topic, order.get("partitions").asInt(), settings(order));
                return JSON.nullNode();
            case "delete-topic":
                admin.deleteTopics(List.of(topic)).all().get();
                await("the end of " + topic, () -> !admin.listTopics().names().get().contains(topic));
                return JSON.nullNode();
            case "configure-topic":
                configure(new ConfigResource(ConfigResource.Type.TOPIC, topic), settings(order));
                return JSON.nullNode();
            case "add-partitions":
                int total = order.get("partitions").asInt();
                admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(total))).all().get();
                awaitPartitions(topic, total);
                return JSON.nullNode();
            case "delete-records":
                TopicPartition from = new TopicPartition(topic, order.get("partition").asInt());
                RecordsToDelete before = RecordsToDelete.beforeOffset(order.get("before").asLong());
                admin.deleteRecords(Map.of(from, before)).all().get();
                return JSON.nullNode();
            case "ends":
                return ends(topic);
            case "committed":
                return committed(group, topic);
            case "commit":
                TopicPartition of = new TopicPartition(topic, order.get("partition").asInt());
                OffsetAndMetadata next = new OffsetAndMetadata(order.get("offset").asLong());
                admin.alterConsumerGroupOffsets(group, Map.of(of, next)).all().get();
                return JSON.nullNode();
            case "group":
                return group(group);
            case "delete-group":
                admin.deleteConsumerGroups(List.of(group)).all().get();
                return JSON.nullNode();
            default:
                throw new IllegalArgumentException("no such order: " + order);
        }
    }

    private static Map<String, String> settings(JsonNode order) {
        Map<String, String> settings = new HashMap<>();
        order.get("config").fields().forEachRemaining(e -> settings.put(e.getKey(), e.getValue().asText()));
        return settings;
    }

    private void createTopic(String topic, int partitions, Map<String, String> settings) throws Exception {
        NewTopic wanted = new NewTopic(topic, Optional.of(partitions), Optional.of((short) 1));
        admin.createTopics(List.of(wanted.configs(settings))).all().get();
        awaitPartitions(topic, partitions);
    }

    private void configure(ConfigResource what, Map<String, String> settings) throws Exception {
        List<AlterConfigOp> changes = new ArrayList<>();
        settings.forEach(
                (name, value) -> changes.add(new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET)));
        admin.incrementalAlterConfigs(Map.of(what, changes)).all().get();
        await("the settings of " + what.name(), () -> {
            Config now = admin.describeConfigs(List.of(what)).all().get().get(what);
            return settings.entrySet().stream().allMatch(e -> e.getValue().equals(value(now, e.getKey())));
        });
    }

    private static String value(Config config, String name) {
        ConfigEntry entry = config.get(name);
        return entry == null ? null : entry.value();
    }

    private List<TopicPartitionInfo> partitions(String topic) throws Exception {
        return admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions();
    }

    /** The controller has taken the change before the broker knows it. */
    private void awaitPartitions(String topic, int total) throws Exception {
        await("the partitions of " + topic, () -> {
            List<TopicPartitionInfo> now = partitions(topic);
            return now.size() == total && now.stream().allMatch(p -> p.leader() != null && !p.leader().isEmpty());
        });
    }

    private void await(String what, Callable<Boolean> condition) throws Exception {
        long end = System.nanoTime() + deadlineMs * 1_000_000;
        while (!isTrue(condition)) {
            if (System.nanoTime() > end) {
                throw new IllegalStateException("waited in vain for " + what);
            }
            Thread.sleep(10);
        }
    }

    private static boolean isTrue(Callable<Boolean> condition) throws Exception {
        try {
            return condition.call();
        } catch (ExecutionException e) {
            if (e.getCause() instanceof org.apache.kafka.common.errors.RetriableException) {
                return false;
            }
            throw e;
        }
    }

    private ArrayNode ends(String topic) throws Exception {
        List<TopicPartition> all = new ArrayList<>();
        partitions(topic).forEach(p -> all.add(new TopicPartition(topic, p.partition())));
        Map<TopicPartition, Long> first = offsets(all, OffsetSpec.earliest(), IsolationLevel.READ_UNCOMMITTED);
        // The stable one first: read later it could be past the end that was read before.
        Map<TopicPartition, Long> stable = offsets(all, OffsetSpec.latest(), IsolationLevel.READ_COMMITTED);
        Map<TopicPartition, Long> end = offsets(all, OffsetSpec.latest(), IsolationLevel.READ_UNCOMMITTED);
        ArrayNode rows = JSON.createArrayNode();
        for (TopicPartition p : all) {
            rows.addArray().add(p.partition()).add(first.get(p)).add(stable.get(p)).add(end.get(p));
        }
        return rows;
    }

    private Map<TopicPartition, Long> offsets(List<TopicPartition> of, OffsetSpec which, IsolationLevel level)
            throws Exception {
        Map<TopicPartition, OffsetSpec> question = new HashMap<>();
        of.forEach(p -> question.put(p, which));
        Map<TopicPartition, Long> offsets = new HashMap<>();
        admin.listOffsets(question, new ListOffsetsOptions(level)).all().get()
                .forEach((p, info) -> offsets.put(p, info.offset()));
        return offsets;
    }

    private ArrayNode committed(String group, String topic) throws Exception {
        ArrayNode rows = JSON.createArrayNode();
        admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get().forEach((p, offset) -> {
            if (p.topic().equals(topic) && offset != null) {
                rows.addArray().add(p.partition()).add(offset.offset());
            }
        });
        return rows;
    }

    private JsonNode group(String group) throws Exception {
        ConsumerGroupDescription now;
        try {
            now = admin.describeConsumerGroups(List.of(group)).all().get().get(group);
        } catch (ExecutionException e) {
            if (e.getCause() instanceof org.apache.kafka.common.errors.GroupIdNotFoundException) {
                return JSON.nullNode();
            }
            throw e;
        }
        ObjectNode shown = JSON.createObjectNode();
        shown.put("state", now.groupState().toString());
        ArrayNode members = shown.putArray("members");
        for (MemberDescription member : now.members()) {
            ObjectNode row = members.addObject();
            row.put("client", member.clientId()).put("instance", member.groupInstanceId().orElse(null));
            ArrayNode held = row.putArray("partitions");
            member.assignment().topicPartitions().forEach(p -> held.addArray().add(p.topic()).add(p.partition()));
        }
        return shown;
    }
}
