//! Rotation of every kind of key, while programs that started before it keep running.
