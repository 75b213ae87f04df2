import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import java.util.TreeMap;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;

/** Arguments: endpoint, FIFO topic, group. Prints the first three messages of the topic, then publishes three. */
public final class Interop {
    public static void main(String[] args) throws Exception {
        ClientServiceProvider provider = ClientServiceProvider.loadService();
        ClientConfiguration config = ClientConfiguration.newBuilder()
            .setEndpoints(args[0]).enableSsl(false).setRequestTimeout(Duration.ofSeconds(60)).build();
        SimpleConsumer consumer = provider.newSimpleConsumerBuilder()
            .setClientConfiguration(config).setConsumerGroup(args[2]).setAwaitDuration(Duration.ofSeconds(5))
            .setSubscriptionExpressions(Map.of(args[1], FilterExpression.SUB_ALL)).build();
        for (int received = 0; received < 3; ) {
            for (MessageView message : consumer.receive(1, Duration.ofSeconds(30))) {
                Map<String, String> properties = new TreeMap<>(message.getProperties());
                properties.remove("__SHARDINGKEY");
                System.out.println("received " + StandardCharsets.UTF_8.decode(message.getBody()) + " " + message.getTag().get()
                    + " " + message.getKeys() + " " + message.getMessageGroup().get() + " " + properties);
                consumer.ack(message);
                received++;
            }
        }
        Producer producer = provider.newProducerBuilder().setClientConfiguration(config).setTopics(args[1]).build();
        for (int number = 1; number <= 3; number++) {
            producer.send(provider.newMessageBuilder().setTopic(args[1]).setTag("from-java").setKeys("java-" + number)
                .setMessageGroup("order-7").addProperty("eventType", "order.paid")
                .setBody(("java " + number).getBytes(StandardCharsets.UTF_8)).build());
        }
        System.exit(0);
    }
}
