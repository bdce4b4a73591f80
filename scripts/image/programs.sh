# Sourced: lists the binaries in each image.
image_programs() { # NAME
  case $1 in
    quorate | quorate-kubeadm) echo quorate quoratectl ;;
    quorate-operator) echo quorate-operator ;;
    *) echo "image: there is no image '$1': choose quorate, quorate-kubeadm or quorate-operator" >&2; return 2 ;;
  esac
}
