# Add this file to your other values on OpenShift, which assigns these ids from the range of the namespace.
podSecurityContext:
  runAsUser: null
  runAsGroup: null
  fsGroup: null
