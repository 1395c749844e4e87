//! Shows fault injection the types of all requests between clouds, so that it can alter them. The server never calls this code.

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use crate::domains::visit_topics;

pub trait TopicVisitor {
    /// Called once for each topic, with the types of its request and its answer.
    fn visit<R: Serialize + DeserializeOwned, A: Serialize + DeserializeOwned>(&mut self, topic: &'static str);
}

/// Defines `TOPICS` and `visit_topics` from one list, so that neither can lack a topic.
macro_rules! topics {
    ($(topic::<$request:ty>()),* $(,)?) => {
        pub(crate) const TOPICS: &[Topic] = &[$(topic::<$request>()),*];

        pub fn visit_topics(visitor: &mut impl $crate::topics::TopicVisitor) {
            use $crate::federation::requests::CloudRequest;
            $(visitor.visit::<$request, <$request as CloudRequest>::Answer>(<$request>::TOPIC);)*
        }
    };
}

pub(crate) use topics;
