# Scrapes the six nodes of packaging/containers/compose.yaml.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: meridian
    static_configs:
      - targets: ["an1:5436", "an2:5436", "an3:5436", "dn1:5436", "dn2:5436", "dn3:5436"]
