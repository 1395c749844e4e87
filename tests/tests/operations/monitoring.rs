//! The guide has a section for every alert, and the Prometheus rules and the Grafana dashboard fit the metrics of a real node.
