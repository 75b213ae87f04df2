import com.alibaba.fastjson2.JSON;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.lang.reflect.Field;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.cli.DefaultParser;
import org.apache.commons.cli.Options;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.broker.BrokerController;
import org.apache.rocketmq.client.consumer.PopResult;
import org.apache.rocketmq.common.KeyBuilder;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.MessageClientIDSetter;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.namesrv.NamesrvController;
import org.apache.rocketmq.namesrv.NamesrvStartup;
import org.apache.rocketmq.proxy.ProxyStartup;
import org.apache.rocketmq.proxy.config.ConfigurationManager;
import org.apache.rocketmq.proxy.config.ProxyConfig;
import org.apache.rocketmq.proxy.grpc.GrpcServerBuilder;
import org.apache.rocketmq.proxy.grpc.v2.GrpcMessagingApplication;
import org.apache.rocketmq.proxy.processor.DefaultMessagingProcessor;
import org.apache.rocketmq.proxy.processor.MessagingProcessor;
import org.apache.rocketmq.remoting.exception.RemotingException;
import org.apache.rocketmq.srvutil.ServerUtil;
import org.apache.rocketmq.store.DefaultMessageStore;
import org.apache.rocketmq.store.ha.DefaultHAService;
import org.apache.rocketmq.tools.command.MQAdminStartup;
import org.apache.rocketmq.tools.command.SubCommand;

/**
 * Runs a name server, a broker and a gRPC proxy in one JVM, configured by the files in the working directory.
 *
 * <p>RocketMQ's own main classes bind the gRPC and replication ports on all interfaces, and its tools cannot report
 * unacknowledged messages. The argument is the port of the operator's HTTP API, which opens last.
 */
public final class Standalone extends ProxyStartup {
    /** By topic and group, the ids that were delivered and not acknowledged. The broker's count drops twice for a repeated ack. */
    private static final Map<List<Object>, Set<Object>> DELIVERED = new ConcurrentHashMap<>();
    /** By topic, the number of confirmed messages. Delayed ones enter the topic only when they are due. */
    private static final Map<Object, Long> SENT = new ConcurrentHashMap<>();
    private static BrokerController broker;

    public static void main(String[] args) {
        try {
            start(Integer.parseInt(args[0]));
        } catch (Throwable error) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    private static void start(int operatorPort) throws Exception {
        initConfiguration(parseCommandLineArgument(new String[] {"-pc", "proxy.json"}));
        ProxyConfig config = ConfigurationManager.getProxyConfig();
        NamesrvStartup.parseCommandlineAndConfigFile(new String[] {"-c", "namesrv.conf"});
        NamesrvController nameServer = NamesrvStartup.createNamesrvController();
        nameServer.initialize();
        nameServer.start();

        broker = createBrokerController();
        field(broker.getMessageStore(), "haService").set(broker.getMessageStore(), new LoopbackReplication());
        broker.start();
        // On a busy machine the first registration times out, and the broker would repeat it only after ten seconds.
        while (!isRegistered()) {
            broker.registerBrokerAll(true, false, true);
        }

        DefaultMessagingProcessor processor = config.getProxyMode().equals("local")
            ? DefaultMessagingProcessor.createForLocalMode(broker)
            : DefaultMessagingProcessor.createForClusterMode();
        processor.start();
        GrpcMessagingApplication application = GrpcMessagingApplication.create(observed(processor));
        application.start();
        GrpcServerBuilder grpc = grpcBuilder(config.getGrpcServerPort());
        Object netty = field(grpc, "serverBuilder").get(grpc);
        field(netty, "listenAddresses").set(netty, new ArrayList<>(List.of(loopback(config.getGrpcServerPort()))));
        grpc.addService(application).configInterceptor().build().start();

        // A graceful shutdown persists the consumer offsets.
        Runtime.getRuntime().addShutdownHook(new Thread(broker::shutdown));
        serveOperator(operatorPort);
    }

    /** Versions after 5.3.3 also take a certificate manager, whose class that version lacks. */
    private static GrpcServerBuilder grpcBuilder(int port) throws Exception {
        var method = Arrays.stream(GrpcServerBuilder.class.getMethods()).filter(it -> it.getName().equals("newBuilder")).findFirst().get();
        List<Object> arguments = new ArrayList<>(List.of(createServerExecutor(), port));
        if (method.getParameterCount() > 2) {
            arguments.add(method.getParameterTypes()[2].getConstructor().newInstance());
        }
        return (GrpcServerBuilder) method.invoke(null, arguments.toArray());
    }

    /** Asks the name server that the broker uses, which may be another node's. */
    private static boolean isRegistered() throws Exception {
        try {
            var brokers = broker.getBrokerOuterAPI().getBrokerClusterInfo().getBrokerAddrTable();
            return brokers.containsKey(broker.getBrokerConfig().getBrokerName());
        } catch (RemotingException notYetConnected) {
            return false;
        }
    }

    private static MessagingProcessor observed(MessagingProcessor processor) {
        InvocationHandler handler = (self, method, args) -> {
            Object result;
            try {
                result = method.invoke(processor, args);
            } catch (InvocationTargetException error) {
                throw error.getCause();
            }
            return !(result instanceof CompletableFuture<?> future) ? result : future.thenApply(value -> {
                switch (method.getName()) {
                    case "sendMessage" -> SENT.merge(args[2], 1L, Long::sum);
                    case "ackMessage" -> delivered(args[4], args[3]).remove(args[2]);
                    case "popMessage" -> Objects.requireNonNullElse(((PopResult) value).getMsgFoundList(), List.<MessageExt>of())
                        .forEach(message -> delivered(args[3], args[2]).add(MessageClientIDSetter.getUniqID(message)));
                    default -> { }
                }
                return value;
            });
        };
        Class<?>[] types = {MessagingProcessor.class};
        return (MessagingProcessor) Proxy.newProxyInstance(Standalone.class.getClassLoader(), types, handler);
    }

    private static Set<Object> delivered(Object topic, Object group) {
        return DELIVERED.computeIfAbsent(List.of(topic, group), key -> ConcurrentHashMap.newKeySet());
    }

    /** A request is a JSON array of words, and its path names the operation. */
    private static void serveOperator(int port) throws Exception {
        HttpServer http = HttpServer.create(loopback(port), 0);
        http.setExecutor(Executors.newCachedThreadPool());
        http.createContext("/", exchange -> {
            int status = 200;
            Object result;
            try {
                String body = new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8);
                List<String> words = JSON.parseArray(body, String.class);
                result = switch (exchange.getRequestURI().getPath()) {
                    case "/depth" -> depth(words.get(0), words.get(1));
                    case "/mqadmin" -> Tool.run(words);
                    default -> Map.of(
                        "topics", broker.getTopicConfigManager().getTopicConfigTable().keySet(),
                        "groups", broker.getSubscriptionGroupManager().getSubscriptionGroupTable().keySet());
                };
            } catch (Throwable error) {
                status = 500;
                result = Map.of("reason", error + " " + error.getCause());
            }
            byte[] response = JSON.toJSONBytes(result);
            exchange.sendResponseHeaders(status, response.length);
            exchange.getResponseBody().write(response);
            exchange.close();
        });
        http.start();
    }

    /** The broker updates its counters one after another, so this repeats until two readings agree. */
    private static Map<String, Long> depth(String topic, String group) throws Exception {
        if (!broker.getTopicConfigManager().containsTopic(topic)) {
            throw new IllegalArgumentException("there is no topic " + topic);
        }
        Map<String, Long> before = null;
        for (int attempt = 0; ; attempt++) {
            long stored = broker.getMessageStore().getMaxPhyOffset();
            while (broker.getMessageStore().getMaxPhyOffset() - broker.getMessageStore().dispatchBehindBytes() < stored) {
                Thread.sleep(1);
            }
            Map<String, Long> now = count(topic, group);
            if (now.equals(before) || attempt == 20) {
                return now;
            }
            before = now;
            Thread.sleep(5);
        }
    }

    /** A pop advances the offset before it counts its messages as invisible, and holds the queue's lock during both. */
    private static void awaitPop(String topic, String group, int queue) throws Exception {
        Object manager = broker.getPopMessageProcessor().getQueueLockManager();
        Object lock = ((Map<?, ?>) field(manager, "expiredLocalCache").get(manager)).get(KeyBuilder.buildPollingKey(topic, group, queue));
        while (lock != null && ((AtomicBoolean) field(lock, "lock").get(lock)).get()) {
            Thread.sleep(1);
        }
    }

    private static Map<String, Long> count(String topic, String group) throws Exception {
        // When an invisible time ends, the broker copies the message into this topic.
        long[] source = queues(topic, group), returned = queues(KeyBuilder.buildPopRetryTopicV1(topic, group), group);
        // The broker's count also covers a message between its pop and the response.
        long unsettled = Math.max(source[2] + returned[2], delivered(topic, group).size() - returned[1]);
        // An orderly group's offset advances only with the acknowledgement, so its lag includes these.
        var settings = broker.getSubscriptionGroupManager().getSubscriptionGroupTable().get(group);
        return Map.of(
            "ready", source[1] + returned[1],
            "unsettled", settings != null && settings.isConsumeMessageOrderly() ? 0 : unsettled,
            "delayed", Math.max(0, SENT.getOrDefault(topic, 0L) - source[0]));
    }

    /** The numbers of stored, undelivered and invisible messages. */
    private static long[] queues(String topic, String group) throws Exception {
        long[] sums = new long[3];
        TopicConfig config = broker.getTopicConfigManager().selectTopicConfig(topic);
        for (int queue = 0; config != null && queue < config.getReadQueueNums(); queue++) {
            long committed = Math.max(0, broker.getConsumerOffsetManager().queryOffset(group, topic, queue));
            long popped = broker.getPopMessageProcessor().getPopBufferMergeService().getLatestOffset(topic, group, queue);
            long stored = broker.getMessageStore().getMaxOffsetInQueue(topic, queue);
            sums[0] += stored;
            sums[1] += Math.max(0, stored - Math.max(committed, popped));
            awaitPop(topic, group, queue);
            sums[2] += broker.getPopInflightMessageCounter().getGroupPopInFlightMessageNum(topic, group, queue);
        }
        return sums;
    }

    private static final class LoopbackReplication extends DefaultHAService {
        @Override
        public void init(DefaultMessageStore store) throws IOException {
            super.init(store);
            try {
                int port = store.getMessageStoreConfig().getHaListenPort();
                field(acceptSocketService, "socketAddressListen").set(acceptSocketService, loopback(port));
            } catch (IllegalAccessException error) {
                throw new IOException(error);
            }
        }
    }

    /** Runs mqadmin's commands without starting a JVM for each. */
    private static final class Tool extends MQAdminStartup {
        static {
            initCommand();
        }

        static synchronized String run(List<String> words) throws Exception {
            SubCommand command = SUB_COMMANDS.stream().filter(it -> it.commandName().equals(words.get(0))).findFirst().get();
            // Some commands can run only once.
            command = command.getClass().getConstructor().newInstance();
            Options options = command.buildCommandlineOptions(ServerUtil.buildCommandlineOptions(new Options()));
            String[] arguments = words.subList(1, words.size()).toArray(new String[0]);
            String login = ConfigurationManager.getAuthConfig().getInnerClientAuthenticationCredentials();
            var hook = login == null ? null : new AclClientRPCHook(JSON.parseObject(login, SessionCredentials.class));
            command.execute(new DefaultParser().parse(options, arguments), options, hook);
            if (words.get(0).equals("deleteTopic")) {
                DELIVERED.keySet().removeIf(key -> words.contains(key.get(0)));
                SENT.keySet().removeIf(words::contains);
            }
            return "done";
        }
    }

    private static InetSocketAddress loopback(int port) {
        return new InetSocketAddress("127.0.0.1", port);
    }

    private static Field field(Object object, String name) {
        for (Class<?> type = object.getClass(); ; type = type.getSuperclass()) {
            try {
                Field field = type.getDeclaredField(name);
                field.setAccessible(true);
                return field;
            } catch (NoSuchFieldException inherited) {
                continue;
            }
        }
    }
}
