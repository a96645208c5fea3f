# muster apply -f policies.yaml
owner: shop
policies:
  shop:
    access: {allow: [edge], enforce: true}
    # Unlike timeout, try_timeout does not count the time that a visitor needs for an upload.
    try_timeout: 15s
    routes:
      # Long polls need more time. A route with a timeout of its own does not inherit try_timeout.
      - {prefix: /updates/, timeout: 60s}
  payments:
    access: {allow: [shop], enforce: true}
    timeout: 5s
  postgres:
    access: {allow: [shop, worker], enforce: true}
