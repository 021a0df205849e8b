# Scrapes the deployment of topology.toml. On several hosts, name the addresses of the nodes' `metrics` keys, and those that the console,
# mounts and workers are given with `--metrics`.
global:
  # A stopped component pages within 30 s only at this interval: 15 s of silence, a scrape, and 10 s of `for`.
  scrape_interval: 5s
  scrape_timeout: 4s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: farshore-console
    static_configs:
      - targets: ["127.0.0.1:7400"]
  - job_name: farshore-nodes
    static_configs:
      - targets: ["127.0.0.1:7511", "127.0.0.1:7512", "127.0.0.1:7513", "127.0.0.1:7531", "127.0.0.1:7532", "127.0.0.1:7533"]
  # The addresses that mounts and workers are given with `--metrics`.
  - job_name: farshore-clients
    static_configs:
      - targets: []
