//! Mutations, one for each way in which a broker could violate the contracts.

/// Generates the enum and `ALL` from one list, so that they cannot diverge.
macro_rules! mutations {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A contract violation to inject with [`MemoryBroker::with_broken`](crate::MemoryBroker::with_broken).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum Broken {
            $($(#[$doc])* $name,)*
        }

        impl Broken {
            /// Every mutation.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];
        }
    };
}

mutations! {
    // Acker
    /// `ack` returns `Confirmed` without acknowledging.
    AckForgets,
    /// `ack` settles everything up to its tag.
    AckTakesAllBefore,
    /// `ack` returns `Confirmed` but is only staged until the source is closed.
    AckOnlyStaged,
    /// `ack` returns a stronger result than the capabilities declare.
    AckClaimsMore,
    /// `give_back` releases everything up to its tag.
    GiveBackTakesAllBefore,
    /// `give_back` removes the message.
    GiveBackLoses,
    /// `give_back` returns `Confirmed` without releasing the message.
    GiveBackForgets,
    /// `give_back(After(d))` redelivers immediately.
    AfterComesAtOnce,
    /// `give_back(After(d))` never redelivers.
    AfterNeverComes,
    /// A delay that is too long is shortened instead of refused.
    LongDelayShortened,
    /// Dropping an acker acknowledges the message.
    DropSettles,
    /// `give_back` counts against a delivery limit: the broker drops the message after twenty.
    GiveBackSpendsLimit,
    /// After the connection ended, `ack` settles whichever message now has its tag.
    StaleAckSettles,
    /// After the connection ended, `give_back` releases whichever message now has its tag.
    StaleGiveBackActs,
    /// After the connection ended, the acker returns `Confirmed`.
    StaleSaysConfirmed,
    /// After its source was closed, the acker returns `Confirmed`.
    ClosedSaysConfirmed,
    /// `is_lost` returns `true` for a current delivery.
    IsLostLies,

    // Source
    /// Unsettled messages are lost when the connection is cut.
    CutLosesUnsettled,
    /// Unsettled messages are lost when the source is dropped or closed.
    CloseLosesUnsettled,
    /// Messages held for a delay are lost when the source is closed.
    CloseLosesHeld,
    /// Acks are staged, and `close` does not flush them.
    CloseForgetsStaged,
    /// `close` waits until every acker is used.
    CloseWaitsForAckers,
    /// The number of unsettled deliveries is unlimited.
    PrefetchUnbounded,
    /// The client buffers the whole queue, although its deliveries respect the prefetch.
    ClientBuffersAll,
    /// Messages held for a delay do not count towards the prefetch.
    HeldNotCounted,
    /// The capabilities report the wrong prefetch.
    PrefetchFigureWrong,
    /// Cancelling `recv` loses a delivery.
    RecvNotCancelSafe,
    /// `recv` returns more than `max` deliveries.
    RecvIgnoresMax,
    /// `recv` waits until it has `max` deliveries.
    RecvWaitsToFill,
    /// `recv(0)` waits for ever.
    RecvZeroHangs,
    /// The newest message is delivered first.
    OrderReversed,
    /// A redelivery is reported as a first delivery.
    AgainSaysFirst,
    /// A first delivery is reported as a redelivery.
    FirstSaysAgain,
    /// A cut connection ends the source.
    CutEndsSource,
    /// The source does not reconnect.
    NoReconnect,
    /// Health stays up while the broker is unavailable.
    HealthUpWhileDown,
    /// Health stays down although the source is subscribed again.
    HealthStaysDown,
    /// The source does not resubscribe to a recreated queue.
    RecreatedNotRead,
    /// Every process of a consumer gets every message.
    EveryProcessGetsAll,
    /// A message routed to two subscriptions reaches only one.
    OneCopyForAll,

    // Message
    /// An empty body is delivered as absent.
    EmptyBecomesAbsent,
    /// An absent body is delivered as empty.
    AbsentBecomesEmpty,
    /// A body is treated as UTF-8 text.
    BodyIsText,
    /// A body is truncated to 64 KiB.
    BodyIsCut,
    /// All integer headers are widened to 64 bits.
    HeaderWidthLost,
    /// List and table headers are dropped.
    NestedHeaderDropped,
    /// Only the last value of a repeated header is kept.
    RepeatedHeaderLost,
    /// The key is treated as UTF-8 text.
    KeyIsText,
    /// The key is dropped.
    KeyLost,
    /// The time of the event is dropped.
    OccurredAtLost,
    /// The native id is trimmed.
    IdTrimmed,
    /// A message without an id gets one.
    IdInvented,
    /// Native properties are dropped.
    NativeLost,
    /// `Message::commands` are sent to the broker.
    CommandsSent,
    /// The origin names the queue instead of the publish destination.
    OriginIsQueue,

    // Publisher
    /// A message without a route is confirmed.
    UnroutableSaysOk,
    /// A message that was refused is confirmed.
    RefusedSaysOk,
    /// A temporary refusal is reported as permanent.
    RefusedForGood,
    /// A message that is too large is confirmed.
    TooLargeSaysOk,
    /// A message that is too large gets a retryable error.
    TooLargeSaysUnknown,
    /// Concurrent publishes get each other's results.
    AnswersSwapped,
    /// After one refused publish all others fail.
    BadPublishBreaksPublisher,
    /// A publish has no timeout.
    PublishNeverEnds,
    /// An unconfirmed publish is reported as confirmed.
    UnknownSaysOk,
    /// An unconfirmed publish is resent.
    HiddenRetry,
    /// Each message is stored twice.
    PublishTwice,
    /// A message is confirmed but not stored.
    PublishForgets,
    /// Confirmed messages are lost when the broker restarts.
    RestartForgets,
    /// A cut connection ends the publisher.
    CutEndsPublisher,

    // Tiers
    /// A retry tier applies no delay.
    TierComesAtOnce,
    /// A retry follows the original route and reaches all consumers.
    AgainToEverybody,

    // Broker
    /// The source and the broker report different `product` names.
    NamesDiffer,
    /// Opening waits for an unavailable broker instead of failing.
    OpenHangs,
    /// An unavailable broker is reported as a non-retryable error.
    AwayIsFinal,
    /// Opening a source settles the first message.
    OpenSettles,
    /// Opening a source creates its queue.
    OpenDeclares,
    /// Declaring again empties the queue.
    DeclareEmpties,
    /// Declaring accepts an existing queue with different settings.
    DeclareAcceptsOther,
    /// A binding's pattern matches only the same text.
    PatternsAreLiteral,
    /// `unbind` keeps the binding.
    UnbindForgets,
    /// `retire` keeps the queues.
    RetireForgets,
    /// `has_readers` never finds one.
    ReadersHidden,
    /// `check` creates missing topology.
    CheckDeclares,
    /// `check` reports a finding for a correct topology.
    CheckCriesWolf,
    /// `check` does not report a missing source.
    CheckBlindToSource,
    /// `check` does not report a missing dead-letter destination.
    CheckBlindToDeadLetter,
    /// `check` does not report a missing binding.
    CheckBlindToRoute,
    /// `check` does not report a limit that drops messages.
    CheckBlindToLimit,
    /// The dead-letter destination confirms messages without storing them.
    DeadLettersVanish,
    /// All consumers share one dead-letter destination.
    DeadLettersMixed,
    /// Delivering a dead letter removes it.
    DeadLettersLeave,
}
