//! Notifications from real nodes, to Debian's Alertmanager and to webhooks.
