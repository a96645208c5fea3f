# Traefik routes http://SERVICE.localhost:8001 to the healthy instances of a service. It uses Consul's API.
#
#   traefik --configFile traefik.yml

global:
  checkNewVersion: false
  sendAnonymousUsage: false

entryPoints:
  web:
    address: 127.0.0.1:8001

providers:
  consulCatalog:
    endpoint:
      address: 127.0.0.1:7300
    watch: true # Without it, Traefik asks every 15 s.
    exposedByDefault: false # Only instances with the tag traefik.enable=true get requests.
    defaultRule: Host(`{{ normalize .Name }}.localhost`)
