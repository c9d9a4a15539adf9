# The fields of other projects' kinds that the chart may use. A value gives the type of its field, and {}
# is a map of strings. The tests make definitions of custom resources from this.
cert-manager.io/Issuer:
  selfSigned: {}
  ca: {secretName: ""}
cert-manager.io/Certificate:
  secretName: ""
  secretTemplate: {labels: {}}
  isCA: true
  commonName: ""
  duration: ""
  dnsNames: [""]
  ipAddresses: [""]
  usages: [""]
  privateKey: {algorithm: "", size: 0, rotationPolicy: ""}
  issuerRef: {name: "", kind: "", group: ""}
monitoring.coreos.com/ServiceMonitor:
  selector: {matchLabels: {}}
  endpoints:
    - port: ""
      interval: ""
      relabelings: [{action: "", targetLabel: "", replacement: "", sourceLabels: [""]}]
monitoring.coreos.com/PrometheusRule:
  groups:
    - name: ""
      rules: [{alert: "", expr: "", for: "", keep_firing_for: "", labels: {}, annotations: {}}]
